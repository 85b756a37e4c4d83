/** Sends jobs with the fields that the SDK adds to them. An older server must not fail the send. */

import type { Connection } from '../http/connection.js'
import { withCarrier } from '../tracing/carrier.js'
import type { JobInput } from '../wire/parts.js'
import type { TraceContext } from '../wire/types.js'

const FIELDS = ['trace_context', 'declared_options', 'send_id'] as const

type Field = (typeof FIELDS)[number]

/** Returns a job without the fields that the server lacks. */
export type Adapt = <Job extends Pick<JobInput, Field>>(job: Job) => Job

export function hasNewerField(job: Pick<JobInput, Field>): boolean {
  return (job.trace_context ?? job.declared_options ?? job.send_id) !== undefined
}

/** Calls `send`, and again whenever the server has refused a further field. */
export async function sendWithFallback<T>(
  { server }: Connection,
  send: (adapt: Adapt, lacking: readonly Field[]) => Promise<T>
): Promise<T> {
  const lacking = FIELDS.filter((field) => !server.supports(field))
  const adapt: Adapt = (job) => lacking.reduce((rest, field) => ({ ...rest, [field]: undefined }), job)
  for (;;) {
    try {
      return await send(adapt, lacking)
    } catch (error) {
      const refused = FIELDS.find((field) => !lacking.includes(field) && server.noteRefusal(field, error))
      if (!refused) throw error
      lacking.push(refused)
    }
  }
}

/**
 * Posts a request that creates jobs. `bodyOf` passes each job through its argument. `idempotent` says whether it is safe
 * to repeat, which with `send_id` it is only on a server that has that field.
 */
export function postJobs<T>(
  connection: Connection,
  path: string,
  carrier: TraceContext | undefined,
  bodyOf: (prepare: Adapt) => object,
  idempotent: boolean | 'send_id' = false
): Promise<T> {
  return sendWithFallback(connection, (adapt, lacking) =>
    connection.request('POST', path, {
      body: bodyOf((job) => adapt(withCarrier(job, carrier))),
      idempotent: idempotent === 'send_id' ? !lacking.includes(idempotent) : idempotent
    })
  )
}
