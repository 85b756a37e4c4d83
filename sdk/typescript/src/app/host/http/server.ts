/** The host's HTTP server, which forwards each request to a thread. */

import { once } from 'node:events'
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { MessageChannel } from 'node:worker_threads'

import { messageOf } from '../../../base/errors.js'
import { UsageError } from '../../command.js'
import { BodyAborted, receiveBody, sendBody, type Frame, type RequestHead, type ResponseHead } from './body.js'

/** Headers that describe one connection, which a response passed through from another server still has. */
const HOP_BY_HOP = new Set(['connection', 'keep-alive', 'transfer-encoding', 'upgrade'])
/** The methods that `Request` does not allow. */
const FORBIDDEN_METHODS = new Set(['TRACE', 'TRACK'])
const FLUSH_HEADERS_MS = 10
/** Longer than the 60 to 90 s of common proxies, which would otherwise send requests on closing connections. */
const IDLE_TIMEOUT_MS = 120_000

export interface Address {
  host: string
  port: number
}

export function parseAddress(text: string): Address {
  const [, bracketed, plain, port] = /^(?:\[([^\]]+)\]|([^\s:/]+)):(\d{1,5})$/.exec(text) ?? []
  const host = bracketed ?? plain
  if (host !== undefined && Number(port) <= 65_535) return { host, port: Number(port) }
  throw new UsageError(`--listen is ${JSON.stringify(text)}, expected HOST:PORT with a port from 0 to 65535`)
}

export function checkHealthPath(path: string): void {
  if (/^\/[!-~]*$/.test(path) && !/[?#]/.test(path)) return
  const expected = 'a URL path without a query, such as /healthz'
  throw new UsageError(`--health-path is ${JSON.stringify(path)}, expected ${expected}`)
}

export async function listen(
  { host, port }: Address,
  handle: (request: IncomingMessage, response: ServerResponse) => void
): Promise<{ server: Server; url: string }> {
  const server = createServer({ keepAliveTimeout: IDLE_TIMEOUT_MS }, handle)
  try {
    await once(server.listen(port, host), 'listening')
  } catch (cause) {
    throw new Error(`${messageOf(cause)}; choose another address with --listen`, { cause })
  }
  const bound = server.address() as AddressInfo
  return {
    server,
    url: `http://${bound.family === 'IPv6' ? `[${bound.address}]` : bound.address}:${bound.port}`
  }
}

export function respondWithText(response: ServerResponse, status: number, text: string): void {
  response.writeHead(status, { 'content-type': 'text/plain; charset=utf-8' }).end(`${text}\n`)
}

/**
 * Serves a request with `run`, which passes it to a thread and resolves when the thread is done with it. Resolves
 * when the response has ended too. Whatever fails before the response starts is a 500.
 */
export async function forward(
  request: IncomingMessage,
  response: ServerResponse,
  run: (head: RequestHead) => Promise<void>,
  onError: (error: unknown) => void,
  trustProxy: boolean
): Promise<void> {
  const { method = 'GET', rawHeaders } = request
  const url = absoluteUrl(request, trustProxy)
  if (url === undefined) return respondWithText(response, 400, 'Invalid URL or Host header')
  if (FORBIDDEN_METHODS.has(method)) return respondWithText(response, 405, 'Method Not Allowed')

  const { port1: port, port2 } = new MessageChannel()
  const chunks = request.iterator({ destroyOnReturn: false })
  // A closed port alone is no failure yet: it precedes the thread's exit, and the client's next request would go to that thread.
  const fail = () => {
    if (!response.headersSent) respondWithText(response, 500, 'Internal Server Error')
  }
  const closed = new Promise((resolve) => port.once('close', resolve))
  sendBody(port, () => chunks.next(), fail)
  port.on('message', (frame: Frame) => {
    if (frame.type === 'failed') fail()
    if (frame.type !== 'head') return
    respond(response, frame, frame.hasBody ? receiveBody(port) : undefined).catch((error: unknown) => {
      if (!(error instanceof BodyAborted)) onError(error)
      response.destroy()
    })
  })
  // A pipelined response that never reached the socket does not emit `close`, but its request does.
  const ended = new Promise<void>((resolve) => {
    response.once('close', resolve)
    request.once('close', () => request.socket.destroyed && resolve())
  }).then(() => {
    port.close()
    // The connection can serve its next request only after the rest of the body is discarded.
    void chunks.return?.().then(() => request.resume())
  })

  let headers = rawHeaders.flatMap((name, index): [string, string][] =>
    index % 2 === 0 ? [[name, rawHeaders[index + 1] as string]] : []
  )
  if (trustProxy) {
    // Workers read the client's address from this header, so a client must not be able to set it.
    const client = forwarded(request, 'for') ?? request.socket.remoteAddress ?? ''
    headers = [...headers.filter(([name]) => !/^cf-connecting-ip$/i.test(name)), ['cf-connecting-ip', client]]
  }
  const sendsBody = 'transfer-encoding' in request.headers || Number(request.headers['content-length']) > 0
  const hasBody = sendsBody && method !== 'GET' && method !== 'HEAD'
  await run({ port: port2, method, url, headers, hasBody }).catch((error: unknown) => {
    onError(error)
    port.close()
    return closed.then(fail)
  })
  await ended
}

/** Returns the last value of an `X-Forwarded-*` header. The proxy wrote it, and a client can write earlier ones. */
function forwarded({ headers }: IncomingMessage, name: 'for' | 'host' | 'proto'): string | undefined {
  return headers[`x-forwarded-${name}`]?.toString().split(',').at(-1)?.trim() || undefined
}

function absoluteUrl(request: IncomingMessage, trustProxy: boolean): string | undefined {
  const { url = '' } = request
  const host = (trustProxy ? forwarded(request, 'host') : undefined) ?? request.headers.host ?? 'localhost'
  const scheme = trustProxy && /^https$/i.test(forwarded(request, 'proto') ?? '') ? 'https' : 'http'
  // Concatenated, because resolving `//a/b` against the origin would replace the host.
  const text = url.startsWith('/') ? `${scheme}://${host}${url}` : url
  const valid = /^[\w.:[\]-]+$/.test(host) && /^https?:\/\/[^/@]+(\/|$)/.test(text) && URL.canParse(text)
  return valid ? text : undefined
}

async function respond(response: ServerResponse, head: ResponseHead, body?: ReadableStream<Uint8Array>) {
  response.strictContentLength = true
  const headers = head.headers.filter(([name]) => !HOP_BY_HOP.has(name)).flat()
  response.writeHead(head.status, head.statusText || undefined, headers)
  if (!body) return void response.end()
  // The headers are sent with the first chunk, unless it is late, as that of an event stream can be.
  const flush = setTimeout(() => response.flushHeaders(), FLUSH_HEADERS_MS)
  const reader = body.getReader()
  try {
    for (let chunk; !(chunk = await reader.read()).done;) {
      clearTimeout(flush)
      if (!response.write(chunk.value)) await once(response, 'drain')
    }
    response.end()
  } finally {
    clearTimeout(flush)
  }
}
