/** Sends prepared jobs, as a list or as a flow. Nothing is stored unless every input matches its schema. */

import { hasCode, invalidField, MillpondError, refuseUnknown } from '../base/errors.js'
import { canonicalJobId, newJobId } from '../base/ids.js'
import { sendFlow } from '../queues/multi-queue.js'
import type { InTransaction } from '../transactions/index.js'
import type * as T from '../wire/types.js'
import type { JobHandle, Sent } from './handle.js'
import type { Registry } from './registry.js'
import { PreparedJob } from './task.js'

/** The handles of a list of prepared jobs, each with its own result type. */
export type JobHandles<Jobs extends readonly PreparedJob[]> = {
  -readonly [Index in keyof Jobs]: Jobs[Index] extends PreparedJob<infer Result> ? JobHandle<Result> : JobHandle
}

export interface FlowJobOptions extends Pick<T.FlowJob, 'onParentFailure'> {
  /** The jobs that must complete first, as `add` of the same flow returned them. Default: none. */
  dependsOn?: readonly JobHandle[]
}

/** @internal */
export async function enqueueAll(
  registry: Registry,
  jobs: readonly PreparedJob[],
  options: T.RequestTimeout & InTransaction
): Promise<JobHandle[]> {
  refuseUnknown(options, ['db', 'requestTimeoutMs'])
  if (!Array.isArray(jobs)) throw invalidField('jobs', jobs, 'an array')
  const runs: PreparedJob[][] = []
  for (const [index, job] of [...(jobs as PreparedJob[])].entries()) {
    checkPrepared(registry, job, `jobs[${index}]`)
    const checking = job.task.checkAndPrice(job.job, `jobs[${index}].input`)
    if (checking) await checking
    const run = runs.at(-1)
    if (run?.[0]?.task === job.task) run.push(job)
    else runs.push([job])
  }
  const handles: JobHandle[] = []
  for (const run of runs) {
    const { task } = run[0] as PreparedJob
    const fields = run.map(({ job }) => job)
    const send = () => task.queue.sendAll(fields, options)
    const results = await registry.queues.sendTo<Sent[]>(queuesOf(run), send).catch((error: unknown) => {
      throw handles.length > 0 && error instanceof MillpondError ? afterSending(handles.length, error) : error
    })
    for (const result of results) handles.push(task.handle(result))
    await registry.loneKeys.noteSent(task.name, fields, options)
  }
  return handles
}

/** Up to 1,000 jobs that depend on each other, from `Millpond.flow()`. */
export class FlowBuilder {
  readonly #registry: Registry
  readonly #jobs = new Map<string, { prepared: PreparedJob; job: T.FlowJob }>()
  readonly #refs = new Map<JobHandle, string>()
  readonly #generatedIds: string[] = []
  readonly #sendId = newJobId()
  #isSent = false

  /** @internal */
  constructor(registry: Registry) {
    this.#registry = registry
  }

  /** Adds a job and returns its handle. Its children find its output under `ref`, which is unique in the flow. */
  add<Result>(ref: string, prepared: PreparedJob<Result>, options: FlowJobOptions = {}): JobHandle<Result> {
    if (this.#isSent) throw new MillpondError('invalid_state', 'this flow has been enqueued, so it cannot grow')
    if (typeof ref !== 'string' || this.#jobs.has(ref)) {
      throw invalidField('ref', ref, 'a name that is unique in the flow')
    }
    checkPrepared(this.#registry, prepared, 'job')
    refuseUnknown(options, ['dependsOn', 'onParentFailure'])
    const { dependsOn: parents = [], onParentFailure } = options
    if (!Array.isArray(parents) || !parents.every((parent: JobHandle) => this.#refs.has(parent))) {
      throw invalidField('dependsOn', parents, "an array of handles from this flow's add()")
    }
    const dependsOn = parents.map((parent: JobHandle) => this.#refs.get(parent) as string)
    const id = canonicalJobId(String(prepared.job.id ?? newJobId()))
    if (!prepared.job.id) this.#generatedIds.push(id)
    const job = { ...prepared.job, id, ref, queue: prepared.task.name, dependsOn, onParentFailure }
    const handle = prepared.task.handle({ id })
    this.#jobs.set(ref, { prepared, job })
    this.#refs.set(handle, ref)
    return handle as JobHandle<Result>
  }

  /** Sends all jobs or none, in the transaction `db` if it is given. It is safe to repeat after an error. */
  enqueue(options: InTransaction = {}): Promise<void> {
    return this.#registry.sending(async () => {
      refuseUnknown(options, ['db'])
      const members = [...this.#jobs.values()]
      if (members.length === 0) return
      this.#isSent = true
      for (const { prepared, job } of members) await prepared.task.checkAndPrice(job, `${job.ref}.input`)
      const { queues, session } = this.#registry
      const jobs = members.map(({ job }) => job)
      // A conflict names only the first job, whose ID must show that it was with an earlier try.
      const handlesConflict = jobs[0]?.id === this.#generatedIds[0]
      const send = () => sendFlow(session, jobs, options, { sendId: this.#sendId, handlesConflict })
      try {
        await queues.sendTo(queuesOf(members.map(({ prepared }) => prepared)), send)
      } catch (error) {
        // A server before 0.6.0 has no `send_id`, and so reports a repeat as a conflict.
        if (!hasCode(error, 'job_conflict') || !error.message.includes('duplicate_id')) throw error
        // Only an earlier try can have stored a generated ID, and it then stored the whole flow.
        if (!this.#generatedIds.some((id) => error.message.includes(id))) throw error
      }
    })
  }
}

function checkPrepared(registry: Registry, job: PreparedJob, field: string): void {
  if (job instanceof PreparedJob && job.task.registry === registry) return
  throw invalidField(field, job, 'the result of prepare() on a task of this client')
}

function queuesOf(jobs: readonly PreparedJob[]): string[] {
  return [...new Set(jobs.flatMap((job) => job.queueNames))]
}

/** Makes the error of one task's jobs count from the start of the whole list. */
function afterSending(count: number, error: MillpondError): MillpondError {
  const renumber = (text: string) => text.replace(/^jobs\[(\d+)\]/, (_, index) => `jobs[${Number(index) + count}]`)
  const details = { field: error.field && renumber(error.field), sentCount: count + (error.sentCount ?? 0) }
  return new MillpondError(error.code, renumber(error.message), { ...error, ...details, effect: 'unknown' })
}
