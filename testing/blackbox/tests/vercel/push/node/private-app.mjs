// An app with no authentication code, to run with the preload. Its routes are the Web and Node handlers of both SDK
// versions; any other path echoes the body. It reports its ports and each handler call to its parent.

import { once } from 'node:events'
import { createServer } from 'node:http'
import { createServer as createHttp2Server } from 'node:http2'
import * as older from '@vercel/queue'
import * as newer from 'vercel-queue-0.11'
import { entrances } from './apps.mjs'

// As a framework does when it loads a .env file.
if (process.env.LATE_SECRET) process.env.MILLPOND_SIGNING_SECRET = process.env.LATE_SECRET

const handled = []
const routes = new Map()
for (const [version, sdk] of Object.entries({ older, newer })) {
  for (const [name, entrance] of Object.entries(entrances)) {
    routes.set(`/${version}/${name}`, entrance(new sdk.QueueClient(), (payload) => { handled.push(payload) }))
  }
}

function listener (request, response) {
  const chunks = []
  request.on('data', (chunk) => chunks.push(chunk))
  request.on('end', () => {
    const body = Buffer.concat(chunks)
    if (routes.has(request.url)) routes.get(request.url)(request, response, body)
    else response.end(request.url === '/handled' ? JSON.stringify(handled) : body)
  })
}

const plain = createServer(listener)
plain.on('checkContinue', (request, response) => {
  response.writeContinue()
  plain.emit('request', request, response)
})
plain.on('upgrade', (request, socket) => socket.end('HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n'))
const servers = [plain, createHttp2Server(listener)]
await Promise.all(servers.map((server) => once(server.listen(0, '127.0.0.1'), 'listening')))
process.send(servers.map((server) => `http://127.0.0.1:${server.address().port}`))
