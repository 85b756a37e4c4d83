/** The sends that reach several queues in one commit. */

import { invalidField, isObject, refuseUnknown } from '../base/errors.js'
import { newJobId } from '../base/ids.js'
import { isRecording, record } from '../http/recording.js'
import { createdIds } from '../send/batching.js'
import { postFlow, type FlowRepeat } from '../send/flow.js'
import { throughMiddleware } from '../send/outgoing.js'
import { postPublish } from '../send/publish.js'
import {
  flowInTransaction,
  publishInTransaction,
  type Db,
  type InTransaction,
  type Publication
} from '../transactions/index.js'
import { fromWire, rethrowWithClientField, toWire } from '../wire/convert.js'
import type { FlowJobInput, JobInput } from '../wire/parts.js'
import type * as T from '../wire/types.js'
import type { Session } from '../worker/session.js'

type FlowResult = T.SentFlow | T.PendingFlow

export async function sendFlow(
  session: Session,
  jobs: readonly T.FlowJob[],
  options: InTransaction,
  repeat?: FlowRepeat
): Promise<FlowResult> {
  if (!Array.isArray(jobs)) throw invalidField('jobs', jobs, 'an array')
  refuseUnknown(options, ['db'])
  const parts = jobs.map((job: T.FlowJob) => {
    if (!isObject(job)) throw invalidField('jobs', job, 'objects')
    const { ref, queue, dependsOn, onParentFailure, ...rest } = job
    return { place: { ref, queue, dependsOn, onParentFailure }, job: rest }
  })
  if (isRecording()) {
    const ids = jobs.map((job: T.FlowJob) => [job.ref, record(job.queue, job).id] as const)
    return { flowId: newJobId(), ids: Object.fromEntries(ids) }
  }
  const send = (changed: readonly T.NewJob<unknown>[]) => {
    const inputs = changed.map((job, index) => toWire<FlowJobInput>({ ...job, ...parts[index]!.place }))
    return storeFlow(session, inputs, options.db, repeat)
  }
  const queueOf = (index: number) => parts[index]!.place.queue
  return throughMiddleware(
    session,
    queueOf,
    parts.map(({ job }) => job),
    send
  )
}

function storeFlow(
  session: Session,
  inputs: FlowJobInput[],
  db: Db | undefined,
  repeat: FlowRepeat | undefined
): Promise<FlowResult> {
  const queues = new Set(inputs.map(({ queue }) => queue))
  const destination = queues.size === 1 ? inputs[0]?.queue : undefined
  const post = async (carrier?: T.TraceContext) => {
    if (db !== undefined) return { flowId: undefined, ids: await flowInTransaction(session, db, inputs, carrier) }
    // The keys of the response are the caller's refs, so it bypasses the conversion of names.
    const sent = await postFlow(session.connection, inputs, carrier, repeat).catch(rethrowWithClientField)
    return { flowId: sent.flow_id, ids: sent.ids }
  }
  const idsOf = ({ ids }: FlowResult) => Object.values(ids)
  return session.tracing.send<FlowResult>({ name: 'flow', destination, jobs: inputs, idsOf }, post)
}

/** With `db` the result is empty, because the server finds the subscribers after the commit. */
export async function publish(
  session: Session,
  publication: Publication,
  data: unknown,
  options: T.SendOptions & InTransaction
): Promise<T.PublishResult[]> {
  const { event } = publication
  const { db, ...job } = { ...options, data }
  if (isRecording()) {
    record(event, job)
    return []
  }
  return throughMiddleware(session, event, [job], (jobs) => postEvent(session, publication, toWire(jobs[0]!), db))
}

function postEvent(
  session: Session,
  publication: Publication,
  job: JobInput,
  db: Db | undefined
): Promise<T.PublishResult[]> {
  const { event } = publication
  const post = async (carrier?: T.TraceContext) => {
    if (db !== undefined) return publishInTransaction(session, db, publication, job, carrier).then(() => [])
    const posting = postPublish(session.connection, event, job, carrier)
    const response = await posting.catch((error) => rethrowWithClientField(error, /^job\./))
    return fromWire<{ results: T.PublishResult[] }>(response).results
  }
  const send = { name: 'publish', destination: event, jobs: [job], idsOf: createdIds }
  return session.tracing.send<T.PublishResult[]>(send, post)
}
