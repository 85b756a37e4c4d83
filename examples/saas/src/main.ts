// Serves the API, and also works the tasks unless `--web` leaves them to worker.ts.

import { once } from 'node:events'
import { createServer, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { pipeline, Readable } from 'node:stream'
import { z } from 'zod'

import { createTables, db } from './db.ts'
import { route, type Reply } from './routes.ts'
import { app } from './tasks.ts'

function errorReply(error: unknown): Reply {
  if (error instanceof z.ZodError) return [400, { error: z.prettifyError(error) }]
  if (error instanceof SyntaxError) return [400, { error: 'the body is not JSON' }]
  console.error(error)
  return [500, { error: 'internal error' }]
}

/** Sends a web `Response`. If the browser leaves, the pipeline cancels its body, which is no error. */
function stream({ status, headers, body }: Response, response: ServerResponse): void {
  response.writeHead(status, { ...Object.fromEntries(headers), connection: 'close' })
  if (body) pipeline(Readable.fromWeb(body), response, () => {})
  else response.end()
}

if (!process.argv.includes('--web')) {
  await createTables()
  await app.work()
}

const shutdown = new AbortController()
const server = createServer(async (request, response) => {
  const reply = await route(request, shutdown.signal).catch(errorReply)
  if (reply instanceof Response) return stream(reply, response)
  const [status, body] = reply
  // Otherwise a busy client could keep its connection, and so the process, alive during a shutdown.
  if (!server.listening) response.setHeader('connection', 'close')
  response.writeHead(status, { 'content-type': 'application/json' }).end(`${JSON.stringify(body)}\n`)
})
await once(server.listen(Number(process.env.PORT ?? 3000), '127.0.0.1'), 'listening')
console.log(`listening on http://127.0.0.1:${(server.address() as AddressInfo).port}`)

// The workers drain on these signals by themselves. Requests in flight may still enqueue, so the client closes after
// the HTTP server. Running handlers need the pool, so it closes last.
await new Promise((resolve) => process.on('SIGTERM', resolve).on('SIGINT', resolve))
// Event streams would keep the server open. Their browsers resume on the next process.
shutdown.abort()
// So would a client that has stopped reading, or has opened a connection in advance.
setTimeout(() => server.closeAllConnections(), 20_000).unref()
await once(server.close(), 'close')
await app.close()
await db.$client.end()
