import { once } from 'node:events'
import { createServer, request } from 'node:http'
import { buffer } from 'node:stream/consumers'

function verbsOf(url, body) {
  if (url.endsWith('/jobs:combine')) return JSON.parse(body).calls.map(({ verb }) => verb)
  return /:(\w+)$/.exec(url)?.slice(1) ?? []
}

/** A `rewrite` that shows the worker an hour's heartbeat as 3 s. The lease stays long, so a slow machine keeps it. */
export function quickenHeartbeats(responseBody) {
  return responseBody.replaceAll('"heartbeat":"3600s"', '"heartbeat":"3s"')
}

/**
 * Starts an HTTP proxy in front of `target` that lasts for the test `t`. Like HAProxy by default, it keeps a request
 * open after its client has left. Set these members to inject faults:
 *
 * - `refuse({ url, body })` returns the status of an error page to send instead of forwarding. A promise holds
 *   the request back, and `{ status, headers, body }` is a whole response.
 * - `drop({ url, body }, responseBody)` returns true to close the connection instead of responding.
 * - `delay({ url, body }, responseBody)` returns a promise that the response waits for.
 * - `rewrite(responseBody)` returns the body to send instead.
 * - `lacks` names a request field to refuse as unknown, as an older server does.
 *
 * `requests` lists what arrived. One that was forwarded is `isPending` until the server has responded. Its `verbs`
 * are the one in its path, such as `fetch`, or those of its calls if it is a `jobs:combine`.
 */
export async function startProxy(t, target) {
  const proxy = { requests: [], refuse() {}, drop() {}, delay() {} }
  const upstreams = new Set()
  async function forward(incoming, response) {
    const { method, url, headers } = incoming
    const body = await buffer(incoming)
    const seen = { url, body: body.toString(), verbs: verbsOf(url, body) }
    proxy.requests.push(seen)
    const refusal = await proxy.refuse(seen)
    if (refusal) return response.writeHead(refusal.status ?? refusal, refusal.headers).end(refusal.body ?? '<html>')
    if (proxy.lacks && seen.body.includes(`"${proxy.lacks}":`)) {
      const problem = { code: 'unknown_field', field: `items[0].${proxy.lacks}`, effect: 'none' }
      return response.writeHead(400).end(JSON.stringify(problem))
    }
    seen.isPending = true
    const upstream = request(target + url, { method, headers })
    upstreams.add(upstream.on('error', () => {}).on('close', () => upstreams.delete(upstream)))
    const [answer] = await once(upstream.end(body), 'response')
    const content = await buffer(answer)
    seen.isPending = false
    await proxy.delay(seen, content.toString())
    if (proxy.drop(seen, content.toString())) response.destroy()
    else response.writeHead(answer.statusCode).end(proxy.rewrite?.(content.toString()) ?? content)
  }
  const server = createServer((incoming, response) => forward(incoming, response).catch(() => response.destroy()))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => {
    server.close().closeAllConnections()
    for (const upstream of upstreams) upstream.destroy()
  })
  return Object.assign(proxy, { url: `http://127.0.0.1:${server.address().port}` })
}
