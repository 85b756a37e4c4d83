/** The stored steps of a leased job. Requests are repeated through an outage for as long as the attempt lasts. */

import { hasCode, isQueueGone, MillpondError, TerminalError } from '../../base/errors.js'
import { duration } from '../../wire/convert.js'
import type { ActiveJob } from '../../wire/types.js'
import { type Attempt } from '../attempt.js'
import type { Lease } from '../lease.js'
import { rejection } from '../native-kind.js'
import type { Session } from '../session.js'
import { refusal } from './checks.js'
import type { Journal, StepKey, StoredStep } from './runner.js'

/** The statuses of a step that a retry of the job could not store either. */
const REFUSALS = [400, 404, 405, 413]

export class LeaseJournal implements Journal {
  readonly scope: string
  readonly #session: Session
  readonly #attempt: Attempt<ActiveJob>
  readonly #lease: Lease<ActiveJob>
  #earlier: Promise<Map<string, StoredStep>> | undefined

  constructor(session: Session, attempt: Attempt<ActiveJob>) {
    this.#session = session
    this.#attempt = attempt
    this.#lease = attempt.leases[0] as Lease<ActiveJob>
    this.scope = this.#lease.job.stepScope ?? this.#lease.job.id
  }

  throwIfEnded(): void {
    if (this.#lease.loss) throw this.#lease.loss
    this.#attempt.throwIfEnded()
  }

  find(key: StepKey): Promise<StoredStep | undefined> | undefined {
    if (!this.#lease.job.stepCount) return undefined
    return (this.#earlier ??= this.#list()).then((steps) => steps.get(textOf(key)))
  }

  async store(key: StepKey, durationMs: number | undefined, json?: string): Promise<StoredStep> {
    const { queue, job } = this.#lease
    const { kind, name, occurrence } = key
    const length = durationMs === undefined ? undefined : duration('duration', durationMs)
    const head = JSON.stringify({
      id: job.id,
      lease_generation: job.leaseGeneration,
      kind,
      name,
      occurrence,
      duration: length
    })
    const body = json === undefined ? head : `${head.slice(0, -1)},"result":${json}}`
    const storing = this.#persist(() => this.#session.steps.store(queue, body))
    const { outcome, step, error } = await storing.catch((cause: unknown) => {
      throw cause instanceof MillpondError && REFUSALS.includes(cause.status ?? 0) ? refusal(name, cause) : cause
    })
    if (outcome === 'refused') throw new TerminalError(error)
    if (!step) this.#lose()
    if (outcome === 'stored' && json !== undefined) step.result = JSON.parse(json)
    return step
  }

  trace<T>({ name, occurrence }: StepKey, run: () => Promise<T>): Promise<T> {
    return this.#attempt.trace?.step(name, occurrence, run) ?? run()
  }

  decide(reason: unknown, waitFor?: number[]): void {
    this.#attempt.decide(waitFor ? { verb: 'release', waitFor } : rejection(reason), reason)
  }

  abandon(): void {
    this.#attempt.abandon()
  }

  warn(message: string): void {
    const { id } = this.#lease.job
    this.#attempt.report(new MillpondError('invalid_state', `job ${id}: ${message}`, { value: id }))
  }

  async #list(): Promise<Map<string, StoredStep>> {
    const { queue, job } = this.#lease
    const steps = await this.#persist(() => this.#session.steps.list(queue, job.id, { retry: false, untraced: true }))
    return new Map(steps.filter((step) => !step.superseded).map((step) => [textOf(step), step]))
  }

  async #persist<T>(request: () => Promise<T>): Promise<T> {
    try {
      return await this.#lease.requests.persist(request, () => this.throwIfEnded())
    } catch (error) {
      if (isQueueGone(error) || hasCode(error, 'job_not_found')) this.#lose()
      throw error
    }
  }

  #lose(): never {
    this.throwIfEnded()
    if (this.#lease.state.name === 'committing')
      throw new MillpondError('invalid_state', 'a step cannot be stored after complete')
    throw this.#attempt.abortLost(this.#lease)
  }
}

function textOf({ kind, occurrence, name }: StepKey): string {
  return `${kind} ${occurrence} ${name}`
}
