/** Creates the queues of tasks. Only a worker changes one that exists, so an old sender cannot undo a deploy. */

import { hasCode, MillpondError } from '../base/errors.js'
import { call } from '../http/api.js'
import { JobQueue } from '../queues/job-queue.js'
import type * as T from '../wire/types.js'
import type { Session } from '../worker/session.js'
import { QUEUE_DEFAULTS } from './options.js'

/** Lists the declared options, which tells one that a deploy has removed from one that an operator has set. */
const ANNOTATION = 'typescript-task-options'
/** A queue is not created with a default for `tierWeights`, because servers before 0.4.0 refuse that field. */
const RESTORABLE = { ...QUEUE_DEFAULTS, tierWeights: null }

/** Returns the queues that receive copies of jobs with these options. */
export function linkedQueues({ deadLetter, onComplete }: T.JobOptions): string[] {
  return deadLetter || onComplete ? [deadLetter, onComplete].filter((name): name is string => !!name) : []
}

export class TaskQueues {
  readonly #session: Session
  readonly #optionsOf: (name: string) => T.JobQueueOptions | undefined
  /** The queues that are being created, and with `true` those that are assumed to exist. */
  readonly #known = new Map<string, Promise<void> | true>()

  constructor(session: Session, optionsOf: (name: string) => T.JobQueueOptions | undefined) {
    this.#session = session
    this.#optionsOf = optionsOf
  }

  /** Runs `send` once its queues exist, and again if one has been deleted. */
  async sendTo<Result>(names: readonly string[], send: () => Promise<Result>): Promise<Result> {
    for (const name of names) {
      const known = this.#known.get(name) ?? this.#createFirst(name)
      if (known !== true) await known
    }
    try {
      return await send()
    } catch (error) {
      if (!isMissingQueue(error)) throw error
      for (const name of names) await this.#create(name)
      // An error of SQL, which has no status, has aborted the caller's transaction.
      if (error.status === undefined || error.sentCount) throw error
      return send()
    }
  }

  /** Creates a queue, or gives an existing one the declared options. */
  async apply(name: string): Promise<void> {
    if (!(await this.#create(name))) {
      const queue = new JobQueue(this.#session, name)
      const { spec } = await queue.get()
      const { annotations } = spec
      const before = annotations[ANNOTATION]?.split(' ') ?? missingSafeguards(spec)
      const restored = Object.entries(RESTORABLE).filter(([option]) => before.includes(option))
      await queue.ensure({ ...Object.fromEntries(restored), ...this.#declared(name, annotations) })
    }
    this.#known.set(name, true)
  }

  /** Forgets which queues exist, because the client has moved to another server. */
  forget(): void {
    this.#known.clear()
  }

  #createFirst(name: string): Promise<void> {
    const exists = () => void this.#known.set(name, true)
    const creating = this.#create(name).then(exists, (error: unknown) => {
      // A key that may only send can still use a queue that exists.
      if (error instanceof MillpondError && error.status === 403) return exists()
      this.#known.delete(name)
      throw error
    })
    this.#known.set(name, creating)
    return creating
  }

  /** Returns false if the queue exists. */
  async #create(name: string, referrers: readonly string[] = []): Promise<boolean> {
    const body = { ...QUEUE_DEFAULTS, ...this.#declared(name) }
    const path = [...referrers, name]
    for (const linked of linkedQueues(body)) if (!path.includes(linked)) await this.#create(linked, path)
    try {
      const request = { query: { queueId: name }, body, idempotent: true, untraced: true }
      await call(this.#session.connection, 'POST', '/jobQueues', request)
      return true
    } catch (error) {
      if (hasCode(error, 'queue_already_exists')) return false
      if (!(error instanceof MillpondError) || error.status === undefined) throw error
      throw new MillpondError(error.code, `cannot create the job queue ${name}: ${error.message}`, { ...error })
    }
  }

  #declared(name: string, annotations: Record<string, string> = {}): T.JobQueueOptions {
    const options = this.#optionsOf(name) ?? {}
    return { ...options, annotations: { ...annotations, [ANNOTATION]: Object.keys(options).join(' ') } }
  }
}

/** Returns the options in which a queue that becomes a task's would otherwise strand jobs, or retry them at once. */
function missingSafeguards(spec: T.StoredJobOptions): string[] {
  const backoff = spec.retryDelayMs === 0 ? ['retryDelayMs', 'retryBackoff', 'retryDelayMaxMs'] : []
  return spec.heartbeatMs === undefined ? ['heartbeatMs', ...backoff] : backoff
}

function isMissingQueue(error: unknown): error is MillpondError {
  if (!(error instanceof MillpondError)) return false
  return error.code === 'queue_not_found' || /\b(deadLetter|onComplete)$/.test(error.field ?? '')
}
