// One process serves the API and works the tasks.

import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { z } from 'zod'

import { createTables, db } from './db.js'
import { route, type Reply } from './routes.js'
import { app } from './tasks.js'

function errorReply(error: unknown): Reply {
  if (error instanceof z.ZodError) return [400, { error: z.prettifyError(error) }]
  if (error instanceof SyntaxError) return [400, { error: 'the body is not JSON' }]
  console.error(error)
  return [500, { error: 'internal error' }]
}

await createTables()
await app.work()

const server = createServer(async (request, response) => {
  const [status, body] = await route(request).catch(errorReply)
  // Otherwise a busy client could keep its connection, and so the process, alive during a shutdown.
  if (!server.listening) response.setHeader('connection', 'close')
  response.writeHead(status, { 'content-type': 'application/json' }).end(`${JSON.stringify(body)}\n`)
})
await once(server.listen(Number(process.env.PORT ?? 3000), '127.0.0.1'), 'listening')
console.log(`listening on http://127.0.0.1:${(server.address() as AddressInfo).port}`)

// The workers drain on these signals by themselves. Requests in flight may still enqueue, so the client closes after
// the HTTP server. Running handlers need the pool, so it closes last.
await new Promise((resolve) => process.on('SIGTERM', resolve).on('SIGINT', resolve))
await once(server.close(), 'close')
await app.close()
await db.$client.end()
