/** Posts a flow, so that a retry after a lost response returns the flow that was stored. */

import { newJobId } from '../base/ids.js'
import type { Connection } from '../http/connection.js'
import type { FlowJobInput } from '../wire/parts.js'
import type { TraceContext } from '../wire/types.js'
import { postJobs } from './newer-fields.js'

/** What a caller that can repeat a flow keeps between its tries. */
export interface FlowRepeat {
  sendId: string
  /** Whether the caller can tell a conflict with an earlier try, which is what a server without `send_id` reports. */
  handlesConflict: boolean
}

export function postFlow(
  connection: Connection,
  inputs: FlowJobInput[],
  carrier: TraceContext | undefined,
  repeat?: FlowRepeat
): Promise<{ flow_id: string; ids: Record<string, string> }> {
  const sendId = repeat?.sendId ?? newJobId()
  const jobs = inputs.map((job) => ({ ...job, id: job.id ?? newJobId(), send_id: sendId }))
  // Middleware can have removed an ID.
  const idempotent = repeat?.handlesConflict && inputs.every(({ id }) => id) ? true : 'send_id'
  return postJobs(connection, '/jobs:flow', carrier, (prepare) => ({ jobs: jobs.map(prepare) }), idempotent)
}
