/** A job's events as server-sent events. `EventSource` reconnects after a body ends, and gives up on any status but 200. */

import { now, TIMER_MAX_MS, until } from '../base/timers.js'
import { checkInteger, hasCode, invalidField, refuseUnknown } from '../base/errors.js'
import { checkDecoded } from '../codec/bodies.js'
import { isOutage, isProxyPage } from '../http/retry.js'
import type { JobAddress } from '../wire/types.js'
import { eventPages, ownSignal } from './events.js'
import { readNews, throwIfRefused, type Cursor, type News, type Requester } from './request.js'
import type { EventsRequest, EventsResponseOptions, JobEvent } from './types.js'

/** Below the idle timeouts of common proxies. */
const KEEP_ALIVE_MS = 15_000
const RECONNECT_MS = 1000
const UNCACHED = { 'cache-control': 'no-store, no-transform' }
const HEADERS = { ...UNCACHED, 'content-type': 'text/event-stream', 'x-accel-buffering': 'no' }

export async function eventsResponse(
  connection: Requester,
  job: JobAddress,
  request: EventsRequest,
  options: EventsResponseOptions
) {
  if (typeof request?.headers?.get !== 'function') throw invalidField('request', request, 'a web Request')
  refuseUnknown(options, ['maxMs'])
  const { maxMs } = options
  const endAt = maxMs === undefined ? Infinity : now() + checkInteger('maxMs', maxMs, 0, TIMER_MAX_MS)
  const cursor = { queue: job.queue, id: job.id, after: lastEventId(request) }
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
  // A stopping Node server goes on serving an open connection, on which the browser would resume for ever.
  const headers = maxMs === undefined ? HEADERS : { ...HEADERS, connection: 'close' }
  return new Response(bodyOf(connection, cursor, request, first, endAt), { headers })
}

/** A new `EventSource` can set only the query. It keeps that URL when it reconnects, so its header is the later ID. */
function lastEventId({ headers, url = '' }: EventsRequest): string | undefined {
  const query = new URLSearchParams(/\?[^#]*/.exec(url)?.[0])
  return headers.get('last-event-id') || query.get('lastEventId') || undefined
}

function empty(status: number): Response {
  return new Response(null, { status, headers: UNCACHED })
}

function bodyOf(connection: Requester, cursor: Cursor, request: EventsRequest, first: News | undefined, endAt: number) {
  const polling = new AbortController()
  const stopPolling = () => polling.abort()
  const pages = eventPages(connection, cursor, polling.signal, first)
  const leaving = ownSignal(request.signal)
  const encoder = new TextEncoder()
  let isCancelled = false
  let reading: Promise<JobEvent[] | void> | undefined
  const nextPage = async () => {
    leaving?.addEventListener('abort', stopPolling)
    // An error ends the body. If it lasts, the browser's next request reports it.
    const page = await pages.next().catch(() => undefined)
    leaving?.removeEventListener('abort', stopPolling)
    return page?.value
  }
  const nextText = async () => {
    // This also keeps the request alive: Node's stops aborting its signal once it has been collected.
    if (request.signal?.aborted) return undefined
    reading ??= nextPage()
    if (!(await until(Math.min(now() + KEEP_ALIVE_MS, endAt), reading))) return ': keep-alive\n\n'
    const page = await reading
    reading = undefined
    return page?.map(messageOf).join('')
  }
  return new ReadableStream<Uint8Array>({
    // Many servers send the headers only with the first bytes.
    start: (controller) => controller.enqueue(encoder.encode(`retry: ${RECONNECT_MS}\n\n`)),
    async pull(controller) {
      const text = await nextText()
      if (isCancelled) return
      // The time is checked after a page, so that a viewer advances however short its responses are.
      if (text !== undefined) controller.enqueue(encoder.encode(text))
      if (text !== undefined && now() < endAt) return
      stopPolling()
      controller.close()
    },
    cancel() {
      isCancelled = true
      stopPolling()
    }
  })
}

/** An error stays out of the browser, because even its message can hold a query or a secret. */
function messageOf(event: JobEvent): string {
  const hasError = event.type === 'result' && (event.state !== 'completed' || event.outputError !== undefined)
  const shown = hasError ? { ...event, output: undefined, outputError: undefined } : event
  return `id: ${event.id}\ndata: ${JSON.stringify(shown)}\n\n`
}
