/** Sends jobs with their trace contexts. An older server must not fail the send. */

import type { Connection } from '../http/connection.js'
import { withCarrier, withoutCarrier } from '../tracing/carrier.js'
import type { Traceable } from '../wire/parts.js'
import type { TraceContext } from '../wire/types.js'

/** Calls `send(true)`, or `send(false)`, which must leave the contexts out, if the server predates them. */
export async function sendWithFallback<T>(connection: Connection, send: (traced: boolean) => Promise<T>): Promise<T> {
  if (!connection.server.supports('trace_context')) return send(false)
  try {
    return await send(true)
  } catch (error) {
    if (!connection.server.noteRefusal('trace_context', error)) throw error
    return send(false)
  }
}

/** Posts a request that creates jobs. `bodyOf` passes each job through its argument. */
export function postJobs<T>(
  connection: Connection,
  path: string,
  carrier: TraceContext | undefined,
  bodyOf: (prepare: <Job extends Traceable>(job: Job) => Job) => object,
  idempotent = false
): Promise<T> {
  let hasContext = false
  const body = bodyOf((job) => {
    const prepared = withCarrier(job, carrier)
    hasContext ||= prepared.trace_context !== undefined
    return prepared
  })
  if (!hasContext) return connection.request('POST', path, { body, idempotent })
  return sendWithFallback(connection, (traced) =>
    connection.request('POST', path, { body: traced ? body : bodyOf(withoutCarrier), idempotent })
  )
}
