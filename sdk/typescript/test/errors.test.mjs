import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { runInNewContext } from 'node:vm'
import { Millpond } from 'millpond'

import { jobIn, startBoss } from './pg-boss/support.mjs'
import { untilState, useClient } from './support/client.mjs'
import { problem, startMock } from './support/mock.mjs'

const refused = () => new AggregateError([new Error('refused on IPv4'), new Error('refused on IPv6')])
const unreadable = () =>
  Object.defineProperty(new Error(), 'message', {
    get() {
      throw new Error('no')
    }
  })

describe('the error of a failed attempt', () => {
  const fixture = useClient()

  test('is recorded by a nack, whatever was thrown', async () => {
    const queue = fixture.millpond.queue('plain')
    await queue.create({ maxDeliveries: 1 })
    const cyclic = { code: 7n }
    cyclic.self = cyclic
    for (const [error, expected] of [
      [
        new RangeError('too far', { cause: new Error('km') }),
        /^RangeError: too far \(caused by Error: km\)\n +at .*\nCaused by: Error: km$/s
      ],
      [runInNewContext('new TypeError("other realm")'), /^TypeError: other realm\n +at /],
      [refused(), /^AggregateError: refused on IPv4; refused on IPv6\n/],
      [unreadable(), /^the thrown value cannot be read$/],
      [cyclic, /code: '7n'/],
      [null, /^null$/],
      [`\ud800${'€'.repeat(1000)}`, /^\ufffd€{681}$/],
      [' \n', /^none$/]
    ]) {
      const id = await queue.send({})
      assert.deepEqual(await queue.nack(await queue.lease(), { error }), [])
      const message = await (await fetch(`${fixture.server.url}/v1/queues/plain/messages/${id}`)).json()
      assert.match(message.attempts[0].error ?? 'none', expected)
    }
  })

  test('is left out of a nack if the server is too old for it', async (t) => {
    const { url, requests } = await startMock(t, ({ body }, response) =>
      'error' in body ? problem(response, 400, 'unknown_field', { field: 'error' }) : { stale_leases: [] }
    )
    const millpond = await Millpond.connect({ url })
    const message = { lease: { messageId: 'msg_1', leaseGeneration: '1' } }
    assert.deepEqual(await millpond.queue('q').nack(message, { error: 'no', delayMs: 1000 }), [])
    await millpond.close()
    assert.deepEqual([requests.length, requests[1].body.delay], [2, '1s'])
  })

  test('is recorded by a pg-boss worker', async (t) => {
    const options = { url: fixture.server.url, environment: 'orgs/default/projects/default/envs/default' }
    const boss = await startBoss(t, options, { boss: { retryLimit: 0 } })
    const thrown = [new RangeError('too far'), 'a string']
    const ids = [await boss.send('boss', { index: 0 }), await boss.send('boss', { index: 1 })]
    await boss.work('boss', ([job]) => Promise.reject(thrown[job.data.index]))
    for (const [index, expected] of [/^RangeError: too far\n +at /, /^a string$/].entries()) {
      await jobIn(boss, 'boss', ids[index], 'failed')
      assert.match((await fixture.millpond.jobQueue('boss').getJob(ids[index])).attempts[0].error, expected)
    }
  })

  test('is recorded by a worker, even if it cannot be stored as the output', async () => {
    const queue = await fixture.newQueue({ retryLimit: 1 })
    const cases = [
      [new RangeError('too far'), /^RangeError: too far\n +at /],
      [refused(), /^AggregateError: refused on IPv4; refused on IPv6\n/],
      ['a string', /^a string$/],
      [{ status: 503 }, /"status":503/],
      [Object.assign(new Error('large'), { body: 'x'.repeat(2 << 20) }), /^Error: large\n +at /]
    ]
    const sent = await queue.sendAll(cases.map((_, data) => ({ data })))
    await queue.work(({ data }) => Promise.reject(cases[data][0]), { onError() {} })
    for (const [index, { id }] of sent.entries()) {
      const { attempts } = await untilState(queue, id, 'failed')
      assert.deepEqual(
        attempts.map(({ number, outcome }) => `${number} ${outcome}`),
        ['1 failed', '2 failed']
      )
      assert.ok(attempts[1].startTime instanceof Date && attempts[1].endTime >= attempts[1].startTime)
      assert.match(attempts[1].error, cases[index][1])
    }
  })
})
