import { once } from 'node:events'
import { createServer } from 'node:http'
import { text } from 'node:stream/consumers'

/**
 * Starts an HTTP server that lasts for the test `t`. `respond({ method, url, headers, body }, response)` returns a
 * JSON body, or uses the response itself. Returns the server's URL and the requests, without health checks.
 * Like an older server it lacks `jobs:combine`, so `respond` sees each call as a request of its own.
 */
export async function startMock(t, respond) {
  const requests = []
  const server = createServer(async (incoming, response) => {
    if (incoming.url.endsWith('/healthz')) return response.end()
    const { method, url, headers } = incoming
    const request = { method, url, headers, body: JSON.parse((await text(incoming)) || 'null') }
    if (url.endsWith('/jobs:combine')) return response.end(JSON.stringify(problem(response, 404, 'not_found')))
    requests.push(request)
    const body = await respond(request, response)
    if (body !== undefined) response.end(JSON.stringify(body))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close().closeAllConnections())
  return { url: `http://127.0.0.1:${server.address().port}`, requests, server }
}

/** Sets the status and returns a problem body. */
export function problem(response, status, code, fields = {}) {
  response.statusCode = status
  return { code, detail: code, retryable: status === 429 || status === 503, effect: 'none', ...fields }
}
