/** Keeps a signal that its schema refuses from a workflow. It stays stored, and each run offers it to the schema again. */

import type { StandardSchema } from '../../../wire/schema.js'
import type { Call, Outcome } from '../call.js'
import type { Received, SignalScreen } from '../rules.js'
import type { StepRunner } from '../runner.js'
import type { StoredStep, Write } from '../types.js'
import { outcomeOfWait } from '../wait-outcome.js'

/** How often a job that has refused a signal runs again, so that a later release can accept it. */
const RECHECK_MS = 600_000

type Signal = Pick<StoredStep, 'number' | 'name' | 'result'>

export class RefusedSignals implements SignalScreen {
  readonly #runner: StepRunner
  readonly #depart: (name: string, problem: string) => unknown
  /** In the order in which they were sent. */
  #refused: Signal[]
  /** The waits that have been offered those. */
  readonly #offered = new Set<Call>()

  constructor(runner: StepRunner, steps: StoredStep[], depart: (name: string, problem: string) => unknown) {
    this.#runner = runner
    this.#depart = depart
    this.#refused = steps.filter(({ kind, state, refused }) => kind === 'signal' && state === 'pending' && refused)
  }

  async screen(call: Call, schema: StandardSchema | undefined, isCurrent: () => boolean) {
    const accepted = this.#offered.has(call) ? undefined : await this.#offerRefused(call, schema, isCurrent)
    if (accepted) return accepted
    while (isCurrent() && call.stored?.state === 'completed') {
      const { signalNumber: number = -1, result } = call.stored
      const received = await this.#check(call, result, schema)
      if ('value' in received.outcome) return received
      if (!isCurrent()) break
      await this.#store(call, { refuse_signal: number })
      this.#refused.push({ number, name: call.name, result })
      const fate = 'it stays stored for a release that accepts it, and the wait goes on'
      this.#runner.journal.warn(`${received.replay?.mismatch?.message}; ${fate}`)
    }
    return undefined
  }

  async replay(call: Call, schema: StandardSchema | undefined): Promise<Outcome> {
    const { outcome } = await outcomeOfWait(call.stored as StoredStep, schema, this.#runner.journal.hidesValues)
    if ('value' in outcome || call.isFailedWait) return outcome
    if (outcome.keepsSignal) throw outcome.error
    // The schema's output could not be stored, so it has run again.
    throw this.#depart(
      call.name,
      `the schema refuses the signal ${JSON.stringify(call.name)} that an earlier run received`
    )
  }

  recheckMs(calls: Call[]): number | undefined {
    const isAwaited = (signal: Signal) => calls.some(({ kind, name }) => kind === 'wait' && name === signal.name)
    return this.#refused.some(isAwaited) ? RECHECK_MS : undefined
  }

  async #offerRefused(call: Call, schema: StandardSchema | undefined, isCurrent: () => boolean) {
    this.#offered.add(call)
    for (const signal of this.#refused.filter(({ name }) => name === call.name)) {
      const received = await this.#check(call, signal.result, schema)
      if (!('value' in received.outcome)) continue
      if ((await this.#holdsEarlier(call, signal, schema)) || !isCurrent()) break
      await this.#store(call, { accept_signal: signal.number })
      // The wait can have timed out before this signal was sent.
      if (call.stored?.signalNumber !== signal.number) return undefined
      this.#refused = this.#refused.filter((each) => each !== signal)
      return received
    }
    return undefined
  }

  /** Returns whether a wait holds an earlier signal that fits, as after a crash that followed its acceptance. */
  async #holdsEarlier(call: Call, signal: Signal, schema: StandardSchema | undefined): Promise<boolean> {
    const { state, signalNumber = Infinity, result } = call.stored ?? {}
    if (state !== 'completed' || signalNumber > signal.number) return false
    return 'value' in (await this.#check(call, result, schema)).outcome
  }

  /** An error of the validator itself fails the attempt. It gets a copy, since it may change its argument. */
  async #check({ name }: Call, data: unknown, schema: StandardSchema | undefined): Promise<Received> {
    const step = { name, state: 'completed', result: structuredClone(data) } as const
    const received = await outcomeOfWait(step, schema, this.#runner.journal.hidesValues)
    if ('error' in received.outcome && received.outcome.keepsSignal) throw received.outcome.error
    return received
  }

  async #store(call: Call, fields: Pick<Write, 'refuse_signal' | 'accept_signal'>): Promise<void> {
    call.noteStored(await this.#runner.journal.store(call.write({ number: call.stored?.number, ...fields })))
  }
}
