/** Sleeps, and waits for signals or children. */

import type { StandardSchema } from '../../wire/schema.js'
import type { Call, Outcome } from './call.js'
import { needsNewerServer } from './checks.js'
import { isCreated, outcomeOfCall, sendChildren } from './children.js'
import type { Received } from './rules.js'
import type { StepRunner } from './runner.js'
import type { Children, StoredStep } from './types.js'
import { outcomeOfWait } from './wait-outcome.js'

interface Wait {
  durationMs?: number | undefined
  children?: Children
  schema?: StandardSchema | undefined
}

export class WaitSteps {
  readonly #runner: StepRunner
  /** The last request that creates or cancels each wait, or exchanges its signal. */
  readonly #requests = new Map<Call, Promise<unknown>>()
  readonly #cancelling = new Set<Call>()
  /** The waits in progress. A race removes its losers, and one that is awaited again gets a new entry. */
  readonly #current = new Map<Call, Wait>()

  constructor(runner: StepRunner) {
    this.#runner = runner
  }

  async work(call: Call, wait: Wait): Promise<void> {
    // Only a loaded step has the digests of its children, so a race's loser is not compared again when it is awaited.
    if (wait.children && !call.stored?.inputChanged) this.#runner.rules.checkChildren(call, wait.children)
    await this.#work(call, wait)
  }

  async #work(call: Call, wait: Wait): Promise<void> {
    const runner = this.#runner
    const { sequence } = runner
    this.#current.set(call, wait)
    call.whenLost(() => this.#cancel(call))
    const isCurrent = () => this.#current.get(call) === wait
    if (call.kind === 'wait') runner.rules.warnIfSuspect?.(call)
    const received = runner.history.orderOf(call.stored)
    if (received !== undefined) {
      sequence.replay(call, received)
      return runner.deliver(call, await this.#replayedOutcome(call, wait))
    }
    if (this.#followsReplay(call, wait)) await runner.postpone(call)
    const isRetry = runner.rules.holdsFailures && call.stored?.superseded === true
    if (wait.children && runner.dropIfLate(call, isRetry)) return
    const creating = this.#create(call, wait, this.#requests.get(call))
    this.#requests.set(call, creating)
    // A new wait can find a signal that precedes other outcomes, so they wait. Sending children delays nothing.
    if (!(await (wait.children ? creating : sequence.hold(creating)))) return
    const screened = await this.#untilEnded(call, wait, isCurrent)
    // A retried request to cancel it can reach the server after the wait was reopened.
    if (isCurrent() && call.stored?.state === 'cancelled') return this.#work(call, wait)
    // Until it is awaited, a race can still cancel it and leave its signal for the next wait.
    if (isCurrent()) await runner.untilAwaited(call)
    if (!isCurrent()) return
    const order = await this.#orderOf(call, wait)
    const { outcome, replay } = screened ?? (await this.#outcomeOf(call, wait))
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

  /** Returns whether a wait that the handler has not received must not be stored until the replay has ended. */
  #followsReplay(call: Call, { children }: Wait): boolean {
    const { rules, isReplaying } = this.#runner
    // It lost a race in an earlier run. The replay will cancel it again, unless a retry takes another path.
    if (call.stored?.state === 'cancelled' || (children && call.stored?.superseded)) return true
    return rules.expectsEveryStep && isReplaying && !isCreated(call)
  }

  /** Waits until it is no longer pending. Returns its outcome if the rules have already checked its signal. */
  async #untilEnded(call: Call, { schema }: Wait, isCurrent: () => boolean): Promise<Received | undefined> {
    const runner = this.#runner
    const signals = call.kind === 'wait' ? runner.rules.signals : undefined
    while (isCurrent()) {
      if (signals) {
        const screening = signals.screen(call, schema, isCurrent)
        this.#requests.set(call, screening)
        const screened = await runner.sequence.hold(screening)
        if (screened) return screened
      }
      if (!isCurrent() || call.stored?.state !== 'pending') break
      await runner.park(call)
    }
    return undefined
  }

  /** A child's failure waits as that of a step does. A timeout must not, since it is there to interrupt. */
  #orderOf(call: Call, { children }: Wait): Promise<number> {
    const runner = this.#runner
    const throws = children && children.returns !== 'settled' && call.stored?.state === 'failed'
    if (!throws || !runner.rules.holdsFailures) return runner.sequence.arrive(call)
    return runner.hold(call).then(() => runner.sequence.append(call))
  }

  async #replayedOutcome(call: Call, wait: Wait): Promise<Outcome> {
    const { signals } = this.#runner.rules
    if (signals && call.kind === 'wait') return await signals.replay(call, wait.schema)
    return (await this.#outcomeOf(call, wait)).outcome
  }

  async #outcomeOf(call: Call, { schema, children }: Wait): Promise<Received> {
    const step = call.stored as StoredStep
    if (!children) return await outcomeOfWait(step, schema, this.#runner.journal.hidesValues)
    const outcome = await outcomeOfCall(this.#runner.journal.children, step, children)
    // The write that stores the outcome's order replaces all of `replay`, so it must repeat the digests.
    const digests = step.replay?.digests ?? children.digests
    return { outcome, replay: digests && { digests } }
  }

  /** Stores the wait unless it exists. Returns false if it stops before all of its children are sent. */
  async #create(call: Call, wait: Wait, earlier: Promise<unknown> | undefined): Promise<boolean> {
    const { journal, unsaved } = this.#runner
    if (isCreated(call) && !this.#cancelling.has(call)) {
      // A race's loser that is awaited again can still be refusing or accepting a signal, which changes its outcome.
      if (earlier && call.kind === 'wait') await earlier
      return true
    }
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
      return this.#work(call, { ...wait })
    })
  }

  async #storeCancellation(call: Call): Promise<void> {
    this.#cancelling.add(call)
    call.noteStored(await this.#runner.journal.store(call.write({ number: call.stored?.number, cancel: true })))
    this.#cancelling.delete(call)
    if (!call.stored) throw needsNewerServer(call.name, 'job.race')
  }
}
