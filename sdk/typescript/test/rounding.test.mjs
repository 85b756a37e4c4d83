import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Millpond } from 'millpond'

import { useClient } from './support/client.mjs'

const fixture = useClient()

test('an integer that JavaScript rounds gets one warning for its field', async (t) => {
  const warnings = []
  const app = new Millpond({ url: fixture.server.url, onWarning: (message) => warnings.push(message.split(' is ')[0]) })
  t.after(() => app.close())
  const [queue, other] = [await fixture.newQueue(), await fixture.newQueue()].map(({ name }) => app.jobQueue(name))
  const request = { method: 'POST', headers: { 'content-type': 'application/json' } }
  const post = (verb, body) => fetch(`${fixture.server.url}/v1/jobQueues/${queue.name}:${verb}`, { ...request, body })
  const exact = `[9007199254740994, ${2 ** 60}, 1${'0'.repeat(30)}, 0.12345678901234567891, " 2234567890123456789,"]`
  const job = `{"data": {"exact": ${exact}, "users": [{"id": 1234567890123456789}, {"id": 9007199254740993}]}}`
  await post('send', `{"jobs": [${job}, ${job}]}`)
  const [[{ id }]] = await Promise.all([queue.fetch({ maxJobs: 2 }), other.fetch()])
  assert.deepEqual(warnings.splice(0), [`data.users[0].id of job ${id} in ${queue.name}`])

  await post('complete', `{"jobs": [{"id": "${id}"}], "output": ${-(2n ** 60n)}}`)
  await queue.result(id)
  assert.deepEqual(warnings, [`output of job ${id} in ${queue.name}`])
})
