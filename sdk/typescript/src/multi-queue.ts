/** The sends that reach several queues in one commit. */

import { createdIds } from './batching.js'
import { fromWire, rethrowWithClientField, toWire } from './convert.js'
import { invalidField } from './errors.js'
import type { Session } from './session.js'
import { postJobs } from './tracing/carrier.js'
import type * as T from './types.js'
import type { FlowJobInput, JobInput } from './wire-parts.js'

export async function sendFlow<Ref extends string>(
  session: Session,
  jobs: readonly (T.FlowJob & { ref: Ref })[]
): Promise<T.SentFlow<Ref>> {
  if (!Array.isArray(jobs)) throw invalidField('jobs', jobs, 'an array')
  const inputs = jobs.map((job: T.FlowJob) => toWire<FlowJobInput>(job))
  const queues = new Set(inputs.map(({ queue }) => queue))
  const destination = queues.size === 1 ? inputs[0]?.queue : undefined
  const post = async (carrier?: T.TraceContext) => {
    const posting = postJobs(session.connection, '/jobs:flow', carrier, (prepare) => ({ jobs: inputs.map(prepare) }))
    // The keys of the response are the caller's refs, so it bypasses the conversion of names.
    const sent = (await posting.catch(rethrowWithClientField)) as { flow_id: string; ids: Record<Ref, string> }
    return { flowId: sent.flow_id, ids: sent.ids }
  }
  const idsOf = ({ ids }: T.SentFlow) => Object.values(ids)
  return session.tracing.send<T.SentFlow<Ref>>({ name: 'flow', destination, jobs: inputs, idsOf }, post)
}

export async function publish(
  session: Session,
  event: string,
  data: unknown,
  options: T.SendOptions
): Promise<T.PublishResult[]> {
  const job = toWire<JobInput>({ ...options, data })
  const post = async (carrier?: T.TraceContext) => {
    const posting = postJobs(session.connection, '/jobs:publish', carrier, (prepare) => ({ event, job: prepare(job) }))
    const response = await posting.catch((error) => rethrowWithClientField(error, /^job\./))
    return fromWire<{ results: T.PublishResult[] }>(response).results
  }
  const send = { name: 'publish', destination: event, jobs: [job], idsOf: createdIds }
  return session.tracing.send<T.PublishResult[]>(send, post)
}
