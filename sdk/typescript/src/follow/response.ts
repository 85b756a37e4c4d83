/** A job's events as server-sent events. `EventSource` reconnects after a body ends, and gives up on any status but 200. */

import { now, until } from '../base/timers.js'
import { hasCode, invalidField } from '../base/errors.js'
import { checkDecoded } from '../codec/bodies.js'
import { isOutage, isProxyPage } from '../http/retry.js'
import type { JobAddress } from '../wire/types.js'
import { eventPages } from './events.js'
import { readNews, throwIfRefused, type Cursor, type News, type Requester } from './request.js'
import type { EventsRequest, JobEvent } from './types.js'

/** Below the idle timeouts of common proxies. */
const KEEP_ALIVE_MS = 15_000
const RECONNECT_MS = 1000
const UNCACHED = { 'cache-control': 'no-store, no-transform' }
const HEADERS = { ...UNCACHED, 'content-type': 'text/event-stream', 'x-accel-buffering': 'no' }

export async function eventsResponse(connection: Requester, job: JobAddress, request: EventsRequest) {
  if (typeof request?.headers?.get !== 'function') throw invalidField('request', request, 'a web Request')
  const cursor = { queue: job.queue, id: job.id, after: request.headers.get('last-event-id') || undefined }
  let first: News | undefined
  try {
    first = (await readNews(connection, [cursor], 0))[0]
    if (first) throwIfRefused(first)
  } catch (error) {
    if (hasCode(error, 'job_not_found')) return empty(404)
    if (hasCode(error, 'invalid_field')) return empty(400)
    // A client is closed while its process shuts down, and another one then serves the browser.
    if (!isOutage(error) && !isProxyPage(error) && !hasCode(error, 'closed')) throw error
  }
  checkDecoded(first)
  if (first?.done && !first.events?.length) return empty(204)
  return new Response(bodyOf(connection, cursor, request, first), { headers: HEADERS })
}

function empty(status: number): Response {
  return new Response(null, { status, headers: UNCACHED })
}

function bodyOf(connection: Requester, cursor: Cursor, request: EventsRequest, first: News | undefined) {
  const cancelled = new AbortController()
  const signal = request.signal ? AbortSignal.any([cancelled.signal, request.signal]) : cancelled.signal
  const pages = eventPages(connection, cursor, signal, first)
  const encoder = new TextEncoder()
  let reading: Promise<IteratorResult<JobEvent[], void> | undefined> | undefined
  const nextText = async () => {
    // This also keeps the request alive: Node's stops aborting its signal once it has been collected.
    if (request.signal?.aborted) return undefined
    // An error ends the body. If it lasts, the browser's next request reports it.
    reading ??= pages.next().catch(() => undefined)
    if (!(await until(now() + KEEP_ALIVE_MS, reading))) return ': keep-alive\n\n'
    const page = await reading
    reading = undefined
    return page?.value?.map(messageOf).join('')
  }
  return new ReadableStream<Uint8Array>({
    // Many servers send the headers only with the first bytes.
    start: (controller) => controller.enqueue(encoder.encode(`retry: ${RECONNECT_MS}\n\n`)),
    async pull(controller) {
      const text = await nextText()
      if (cancelled.signal.aborted) return
      if (text === undefined) controller.close()
      else controller.enqueue(encoder.encode(text))
    },
    cancel: () => cancelled.abort()
  })
}

/** An error stays out of the browser, because even its message can hold a query or a secret. */
function messageOf(event: JobEvent): string {
  const hasError = event.type === 'result' && (event.state !== 'completed' || event.outputError !== undefined)
  const shown = hasError ? { ...event, output: undefined, outputError: undefined } : event
  return `id: ${event.id}\ndata: ${JSON.stringify(shown)}\n\n`
}
