/** Sleeps, and waits for signals or children. */

import { hasCode, TerminalError } from '../../base/errors.js'
import { parse, type StandardSchema } from '../../wire/schema.js'
import type { Call, Outcome } from './call.js'
import { needsNewerServer } from './checks.js'
import { checkSameChildren, isCreated, outcomeOfCall, sendChildren } from './children.js'
import { SignalTimeoutError } from './errors.js'
import type { StepRunner } from './runner.js'
import { changesOf, restore, snapshot } from './snapshot.js'
import type { Children, Replay, StoredStep } from './types.js'

interface Wait {
  durationMs?: number | undefined
  children?: Children
  schema?: StandardSchema | undefined
}

export class WaitSteps {
  readonly #runner: StepRunner
  /** The last request that creates or cancels each wait. */
  readonly #requests = new Map<Call, Promise<unknown>>()
  readonly #cancelling = new Set<Call>()
  /** The waits in progress. A race removes its losers, and one that is awaited again gets a new entry. */
  readonly #current = new Map<Call, Wait>()

  constructor(runner: StepRunner) {
    this.#runner = runner
  }

  async work(call: Call, wait: Wait): Promise<void> {
    const runner = this.#runner
    const { sequence } = runner
    this.#current.set(call, wait)
    call.whenLost(() => this.#cancel(call))
    const isCurrent = () => this.#current.get(call) === wait
    if (call.kind === 'wait') runner.rules.warnIfSuspect(call)
    if (wait.children) checkSameChildren(runner.journal, call, wait.children)
    const received = runner.history.orderOf(call.stored)
    if (received !== undefined) {
      sequence.replay(call, received)
      return runner.deliver(call, (await this.#outcomeOf(call, wait)).outcome)
    }
    // It lost a race in an earlier run. The replay will cancel it again, unless a retry takes another path.
    if (call.stored?.state === 'cancelled' || (wait.children && call.stored?.superseded)) await runner.postpone(call)
    if (wait.children && runner.dropIfLate(call, false)) return
    const creating = this.#create(call, wait, this.#requests.get(call))
    this.#requests.set(call, creating)
    // A new wait can find a signal that precedes other outcomes, so they wait. Sending children delays nothing.
    if (!(await (wait.children ? creating : sequence.hold(creating)))) return
    if (isCurrent() && call.stored?.state === 'pending') await runner.park(call)
    // A retried request to cancel it can reach the server after the wait was reopened.
    if (isCurrent() && call.stored?.state === 'cancelled') return this.work(call, wait)
    // Until it is awaited, a race can still cancel it and leave its signal for the next wait.
    if (isCurrent()) await runner.untilAwaited(call)
    if (!isCurrent()) return
    const order = await sequence.arrive(call)
    const { outcome, replay } = await this.#outcomeOf(call, wait)
    if (!call.isFailedWait) runner.noteAdvance()
    const after = call.after?.stored?.number
    const receipt = { number: call.stored?.number, order, replay: after === undefined ? replay : { ...replay, after } }
    if (isCurrent()) runner.deliver(call, outcome, call.write(receipt))
  }

  /** Warns about the calls whose outcomes a handler has returned without. */
  warnOfUnawaited(): void {
    for (const [call, { children }] of this.#current) {
      if (!children || children.detached || call.isAwaited || call.isRacing) continue
      this.#runner.journal.warn(
        `nothing awaited ${call.label}, so its children go on; if that is intended, pass detached: true`
      )
    }
  }

  async #outcomeOf(call: Call, { schema, children }: Wait): ReturnType<typeof outcomeOf> {
    if (!children) return await outcomeOf(call, schema, this.#runner.journal.hidesValues)
    const step = call.stored as StoredStep
    const outcome = await outcomeOfCall(this.#runner.journal.children, step, children)
    // The write that stores the outcome's order replaces all of `replay`, so it must repeat the digests.
    const digests = step.replay?.digests ?? children.digests
    return { outcome, replay: digests && { digests } }
  }

  /** Stores the wait unless it exists. Returns false if it stops before all of its children are sent. */
  async #create(call: Call, wait: Wait, earlier: Promise<unknown> | undefined): Promise<boolean> {
    const { journal, unsaved } = this.#runner
    if (isCreated(call) && !this.#cancelling.has(call)) return true
    // The save starts at once, because a later one can contain a cancellation that waits for this request.
    await Promise.all([earlier, unsaved.save()])
    if (isCreated(call)) return true
    if (call.stored?.state !== 'cancelled') this.#runner.noteAdvance()
    if (wait.children) return sendChildren(this.#runner, call, wait.children)
    call.noteStored(await journal.store(call.write({ durationMs: wait.durationMs, order: 0 })))
    return true
  }

  #cancel(call: Call): void {
    const runner = this.#runner
    const wait = this.#current.get(call)
    if (!wait) return
    this.#current.delete(call)
    runner.forget(call)
    const earlier = this.#requests.get(call)
    runner.unsaved.addCancellation(async () => {
      await earlier
      if (this.#current.has(call) || this.#requests.get(call) !== earlier) return
      if (!call.stored || call.stored.superseded || runner.history.orderOf(call.stored) !== undefined) return
      this.#requests.set(call, this.#storeCancellation(call))
      await this.#requests.get(call)
    })
    runner.work(call, async () => {
      await runner.untilAwaited(call)
      return this.work(call, { ...wait })
    })
  }

  async #storeCancellation(call: Call): Promise<void> {
    this.#cancelling.add(call)
    call.noteStored(await this.#runner.journal.store(call.write({ number: call.stored?.number, cancel: true })))
    this.#cancelling.delete(call)
    if (!call.stored) throw needsNewerServer(call.name, 'job.race')
  }
}

/** Returns the outcome of an ended sleep or wait. `replay` keeps the schema's result, which a deploy could change. */
async function outcomeOf(
  { name, stored }: Call,
  schema?: StandardSchema,
  hidesValues?: boolean
): Promise<{ outcome: Outcome; replay?: Replay }> {
  const { state, result, replay } = stored as StoredStep
  if (state === 'timed_out') return { outcome: { error: new SignalTimeoutError(name) } }
  if (replay?.mismatch) return { outcome: mismatched(replay.mismatch) }
  if (replay?.parsed !== undefined) return { outcome: { value: restore(replay.parsed, result) } }
  if (!schema) return { outcome: { value: result } }
  const given = snapshot(result)
  try {
    const subject = `the data of signal ${JSON.stringify(name)}`
    const value = await parse(schema, result, { subject, field: 'data', hidesValues })
    return { outcome: { value }, replay: { parsed: changesOf(snapshot(value), given) } }
  } catch (error) {
    if (!hasCode(error, 'invalid_field')) return { outcome: { error, keepsSignal: true } }
    const mismatch = { message: error.message, field: error.field }
    return { outcome: mismatched(mismatch), replay: { mismatch } }
  }
}

function mismatched({ message, field }: NonNullable<Replay['mismatch']>): Outcome {
  return { error: Object.assign(new TerminalError(message), { field }) }
}
