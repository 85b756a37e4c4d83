import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { Millpond, newJobId } from 'millpond'

import { useClient } from './support/client.mjs'
import { eventually } from './support/wait.mjs'

describe('result', { timeout: 120_000 }, () => {
  const fixture = useClient()
  const { newQueue, throughProxy } = fixture

  test('returns the output after a retry and a restart', async () => {
    const queue = await newQueue()
    const { id } = await queue.send({})
    const result = queue.result(id)
    await queue.fail(await queue.fetch())
    await fixture.server.restart()
    await queue.work(() => ({ end_time: 1 }))
    assert.deepEqual(await result, { end_time: 1 })
    assert.deepEqual(await queue.result(id, { timeoutMs: 0 }), { end_time: 1 })
  })

  test('does not occupy the shared connections', async (t) => {
    const queue = await newQueue()
    const { proxy, proxied } = await throughProxy(t, queue)
    const { id } = await queue.send({})
    const results = Array.from({ length: 70 }, () => proxied.result(id))
    await eventually('all wait', () => proxy.requests.filter(({ isPending }) => isPending).length === 70)
    await proxied.complete(await proxied.fetch(), { output: 7 })
    assert.deepEqual(await Promise.all(results), Array(70).fill(7))
  })

  test('rejects with a code for each other outcome', async () => {
    const queue = await newQueue({ retryLimit: 0 })
    const output = { message: 'bounced' }
    for (const [end, expected] of [
      [(job) => queue.fail(job, { output }), { code: 'job_failed', message: /bounced/, cause: output }],
      [(job) => queue.cancelJobs(job), { code: 'job_cancelled' }],
      [(job) => queue.deleteJobs(job), { code: 'job_not_found' }]
    ]) {
      const { id } = await queue.send({})
      await assert.rejects(queue.result(id, { timeoutMs: 20 }), { code: 'result_timeout', value: id })
      await Promise.all([assert.rejects(queue.result(id), expected), queue.fetch().then(end)])
    }
    await assert.rejects(queue.result(newJobId(), { timeout: 1 }), { code: 'unknown_field' })
  })

  test('ends with its signal or its client', async () => {
    const client = await Millpond.connect({ url: fixture.server.url })
    const queue = client.jobQueue((await newQueue()).name)
    const { id } = await queue.send({})
    const closed = assert.rejects(queue.result(id), { code: 'closed' })
    await assert.rejects(queue.result(id, { signal: AbortSignal.timeout(50) }), { name: 'TimeoutError' })
    await Promise.all([client.close(), closed])
  })
})
