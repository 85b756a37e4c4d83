import assert from 'node:assert/strict'
import { Millpond } from 'millpond'

import { untilState } from '../support/client.mjs'
import { startServer } from '../support/server.mjs'

/** Starts a server with these options, sends a job, kills the server, and works the job after a restart. */
export async function assertJobSurvivesKill(t, options) {
  const server = await startServer(options)
  const millpond = await Millpond.connect({ url: server.url })
  t.after(() => millpond.close({ timeoutMs: 0 }).finally(() => server.stop('SIGKILL')))
  const queue = millpond.jobQueue('sums')
  await queue.ensure()
  const { id } = await queue.send({ a: 2, b: 3 })
  await server.stop('SIGKILL')
  await server.restart()
  await queue.work(({ data }) => ({ sum: data.a + data.b }))
  assert.deepEqual((await untilState(queue, id, 'completed')).output, { sum: 5 })
  for (const path of ['/', '/metrics', '/readyz']) assert.equal((await fetch(server.url + path)).status, 200, path)
}
