/** The thread's side of an HTTP request: converts between its message port and `Request` and `Response`. */

import { receiveBody, sendBody, type Frame, type RequestHead, type ResponseHead } from './body.js'

/** The bodies that `fetch` has decompressed, although their headers still describe the compressed form. */
const decoded = new WeakSet<ReadableStream>()

/** Wraps the global `fetch`, so that a handler can pass a compressed response through. */
export function trackDecodedBodies(): void {
  const original = globalThis.fetch
  globalThis.fetch = async function fetch(...args) {
    const response = await original(...args)
    const encoding = response.headers.get('content-encoding') ?? ''
    if (response.body && /^(gzip|x-gzip|deflate|br)$/i.test(encoding)) decoded.add(response.body)
    return response
  }
}

/** Serves a request with `handler`, and resolves when the response has ended or the client has disconnected. */
export function handle(head: RequestHead, handler: (request: Request) => unknown): Promise<void> {
  const { port, method, url, headers, hasBody } = head
  const disconnected = new AbortController()
  const closed = new Promise<void>((resolve) => port.once('close', resolve))
  const log = (error: unknown) => console.error('millpond: %s %s failed:', method, new URL(url).pathname, error)
  let complete = false
  let request: Request | undefined

  async function respond(): Promise<void> {
    const body = hasBody ? receiveBody(port) : null
    request = new Request(url, { method, headers, body, duplex: 'half', signal: disconnected.signal })
    const response = await handler(request)
    if (!(response instanceof Response) || response.type === 'error')
      throw new TypeError('the fetch handler did not return a Response')
    const reader = response.body?.getReader()
    void closed.then(() => reader?.cancel()).catch(log)
    complete = !reader || method === 'HEAD'
    port.postMessage(responseHead(response, !complete))
    if (!reader) return
    const read = () => reader.read().then((result) => ((complete = result.done), result))
    sendBody(port, read, log)
  }
  respond().catch((error: unknown) => {
    log(error)
    port.postMessage({ type: 'failed' } satisfies Frame)
    port.close()
  })
  return closed.then(() => {
    // The signal of a request that has been garbage collected no longer follows the controller.
    if (request && !complete) disconnected.abort()
  })
}

function responseHead({ status, statusText, headers, body }: Response, hasBody: boolean): ResponseHead {
  const stale = body && decoded.has(body) ? ['content-encoding', 'content-length'] : []
  const kept = [...headers].filter(([name]) => !stale.includes(name))
  return { type: 'head', status, statusText, headers: kept, hasBody }
}
