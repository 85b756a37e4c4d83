/** The spans of one call of a handler: `process`, and below it one for each step and each kind of settlement. */

import { activeContext, guarded, spanOf, withContext } from '../tracing/api.js'
import type { Instrumentation } from '../tracing/instrumentation.js'
import type { Operation } from '../tracing/operation.js'
import type { Lease } from './lease.js'
import type { Settlement } from './settlement.js'

const SETTLE_NAMES: Partial<Record<Settlement['verb'], string>> = {
  complete: 'complete',
  fail: 'fail',
  terminal: 'fail',
  release: 'release'
}

export class AttemptTrace {
  readonly #instrumentation: Instrumentation
  readonly #queue: string
  readonly #process: Operation

  /** Starts the `process` span, or returns undefined if nothing would record it. */
  static start(instrumentation: Instrumentation, queue: string, leases: Lease[]): AttemptTrace | undefined {
    return instrumentation.isActive ? new AttemptTrace(instrumentation, queue, leases) : undefined
  }

  private constructor(instrumentation: Instrumentation, queue: string, leases: Lease[]) {
    this.#instrumentation = instrumentation
    this.#queue = queue
    this.#process = instrumentation.startProcess(queue, jobsOf(leases))
  }

  /** Calls the handler with the `process` span as the active one. */
  run<T>(handler: () => Promise<T>): Promise<T> {
    return withContext(this.#process.context, handler)
  }

  /** Runs a step below the active span, which can be one of the handler's own. */
  step<T>(name: string, occurrence: number, run: () => Promise<T>): Promise<T> {
    const active = activeContext()
    const parent = guarded(() => spanOf(active)) ? active : this.#process.context
    return this.#instrumentation.startStep(name, occurrence, parent).run(run)
  }

  /** Runs a completion that is part of the handler's transaction. */
  complete<T>(leases: Lease[], commit: () => Promise<T>): Promise<T> {
    return this.#startSettle('complete', leases).run(commit)
  }

  /** Ends the `process` span. It fails if the handler was aborted or failed a job. */
  end(settlements: Settlement[], abortReason: Error | undefined): void {
    const failed = settlements.find(({ verb }) => verb === 'fail' || verb === 'terminal')
    const step = failed?.stepFailure?.name
    if (step !== undefined) this.#process.describe({ 'millpond.step.name': step })
    if (abortReason) this.#process.end({ reason: abortReason })
    else this.#process.end(failed && { reason: failed.reason })
  }

  /** Settles the leases. The spans are not made active, because the requests are shared with other attempts. */
  async settle(leases: Lease[], settlements: Settlement[]): Promise<void> {
    const groups = new Map<string, Map<Lease, Settlement>>()
    leases.forEach((lease, index) => {
      const settlement = settlements[index]!
      const key = `${SETTLE_NAMES[settlement.verb]} ${settlement.after !== undefined}`
      groups.set(key, (groups.get(key) ?? new Map<Lease, Settlement>()).set(lease, settlement))
    })
    await Promise.all([...groups.values()].map((group) => this.#settleAlike(group)))
  }

  async #settleAlike(group: Map<Lease, Settlement>): Promise<void> {
    const { verb, after } = [...group.values()][0]!
    if (after) await after
    const name = SETTLE_NAMES[verb]
    const held = [...group.keys()].filter(({ isHeld }) => isHeld)
    const operation = name && held.length > 0 ? this.#startSettle(name, held) : undefined
    await Promise.all([...group].map(([lease, settlement]) => lease.settle(settlement)))
    const [reason] = held.flatMap(({ state }) => (state.name === 'closed' ? (state.error ?? []) : []))
    operation?.end(reason === undefined ? undefined : { reason })
  }

  #startSettle(name: string, leases: Lease[]): Operation {
    return this.#instrumentation.startSettle(name, this.#queue, jobsOf(leases), this.#process.context)
  }
}

function jobsOf(leases: Lease[]) {
  return leases.map(({ job }) => job)
}
