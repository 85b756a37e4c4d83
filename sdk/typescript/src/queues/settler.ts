/** Changes the state of given jobs of one queue, and keeps the client's own workers informed. */

import { hasCode, invalidField, refuseUnknown } from '../base/errors.js'
import { call } from '../http/api.js'
import { isUnknownField } from '../http/server.js'
import { requeueFields } from '../send/one-job.js'
import type { Db } from '../transactions/index.js'
import { jobQueuePath } from '../wire/paths.js'
import { JOBS_PER_REQUEST } from '../wire/request-limits.js'
import type { RetryOptions } from '../wire/step-types.js'
import type * as T from '../wire/types.js'
import { completeInTransaction } from '../worker/completion.js'
import type { Session } from '../worker/session.js'

type SettleVerb = 'complete' | 'fail' | 'touch' | 'cancel' | 'resume' | 'retry' | 'delete' | 'release'
export type Targets = T.JobTarget | readonly T.JobTarget[]
type Target = {
  id: string
  leaseGeneration?: string
  abort?: true
  discardSteps?: true
  steps?: readonly string[]
  nullOutput?: true
}

export class Settler {
  readonly #session: Session
  readonly #queue: string

  constructor(session: Session, queue: string) {
    this.#session = session
    this.#queue = queue
  }

  async complete(targets: Targets, options: { output?: unknown }): Promise<string[]> {
    const { server } = this.#session.connection
    if (options?.output !== null || !server.supports('null_output')) return this.settle('complete', targets, options)
    try {
      return await this.settle('complete', targets, { ...options, output: undefined }, undefined, { nullOutput: true })
    } catch (error) {
      if (!isUnknownField(error, 'nullOutput')) throw error
      server.noteLacking('null_output')
      return this.settle('complete', targets, options)
    }
  }

  async completeIn(db: Db, targets: Targets, options: { output?: unknown }): Promise<string[]> {
    refuseUnknown(options, ['db', 'output'])
    const jobs = [targets].flat().map((job) => {
      if (typeof job !== 'string' && typeof job?.leaseGeneration === 'string') return job as T.ActiveJob
      throw invalidField('jobs', job, 'fetched jobs, because db can complete only a known attempt')
    })
    await this.#session.tracing.settle('complete', this.#queue, jobs, async () => {
      await this.#session.sendReports(jobs)
      for (const { id, leaseGeneration } of jobs) {
        await completeInTransaction(this.#session, db, { queue: this.#queue, id, leaseGeneration }, options.output)
      }
    })
    this.#session.noteSettled(this.#queue, jobs)
    return jobs.map(({ id }) => id)
  }

  async requeue(verb: 'resume' | 'retry', jobs: Targets, options: RetryOptions): Promise<string[]> {
    return this.settle(verb, jobs, {}, [], requeueFields(options))
  }

  async settle(
    verb: SettleVerb,
    targets: Targets,
    options: object = {},
    known?: string[],
    perJob?: Partial<Target>
  ): Promise<string[]> {
    if (known) refuseUnknown(options, known)
    const given = [targets].flat().map((job) => {
      if (typeof job === 'string') return { id: job }
      if (typeof job?.id !== 'string') throw invalidField('jobs', job, 'job IDs or jobs')
      return job
    })
    const rest = given.map((job) => Object.assign(targetOf(verb, job), perJob))
    const settles = !['touch', 'resume', 'retry'].includes(verb)
    if (settles && !(options as { finishActive?: boolean }).finishActive) this.#session.noteSettled(this.#queue, given)
    // Without a fence, a repeated call could hit the job's next attempt.
    const idempotent = rest.every((job) => job.leaseGeneration !== undefined)
    const post = async () => {
      const reporting = ['complete', 'fail', 'release'].includes(verb) && this.#session.sendReports(given)
      if (reporting) await reporting
      const ids: string[] = []
      while (rest.length > 0) {
        ids.push(...(await this.#postTargets(verb, options, rest.splice(0, JOBS_PER_REQUEST), idempotent)))
      }
      return ids
    }
    return settles && given.length > 0 ? this.#session.tracing.settle(verb, this.#queue, given, post) : post()
  }

  async #postTargets(verb: SettleVerb, options: object, jobs: Target[], idempotent: boolean): Promise<string[]> {
    try {
      const path = `${jobQueuePath(this.#queue)}:${verb}`
      const request = { body: { ...options, jobs }, idempotent }
      return (await call<{ ids: string[] }>(this.#session.connection, 'POST', path, request)).ids
    } catch (error) {
      if (!hasCode(error, 'unknown_field') || !jobs.some(({ abort }) => abort)) throw error
      // An older server cannot abort the handler.
      return this.#postTargets(
        verb,
        options,
        jobs.map((job) => ({ ...job, abort: undefined })),
        idempotent
      )
    }
  }
}

/** Only a lookup or a search names a job's worker, so such a job's fence does not show that its handler is calling. */
function targetOf(verb: SettleVerb, job: { id: string; leaseGeneration?: string; worker?: unknown }): Target {
  const aborts = (verb === 'fail' || verb === 'release') && typeof job.worker === 'string'
  return { id: job.id, leaseGeneration: job.leaseGeneration, abort: aborts || undefined }
}
