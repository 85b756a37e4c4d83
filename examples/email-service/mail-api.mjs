// A mock of a mail API that accepts five requests a second.

import { once } from 'node:events'
import { createServer } from 'node:http'

export async function startMailApi() {
  const accepted = []
  let refused = 0
  const server = createServer((request, response) => {
    const now = performance.now()
    if (accepted.length >= 5 && now - accepted.at(-5) < 1000) {
      refused += 1
      response.writeHead(429, { 'retry-after': '1' }).end()
    } else {
      accepted.push(now)
      response.end(JSON.stringify({ messageId: `message-${accepted.length}` }))
    }
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return { url: `http://127.0.0.1:${server.address().port}`, refused: () => refused, close: () => server.close() }
}
