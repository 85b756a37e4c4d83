// Settling and redriving with each supported version of @vercel/queue, and the options that 0.11.0 adds.

import assert from 'node:assert/strict'
import { randomBytes, randomUUID } from 'node:crypto'
import { after, before, describe, test } from 'node:test'
import * as old from '@vercel/queue'
import * as current from 'vercel-queue-0.11'
import { app, serve } from './apps.mjs'
import { Millpond } from './millpond.mjs'

const GROUP = 'workers'

const millpond = new Millpond()
before(() => millpond.start())
after(() => millpond.stop())

const optionsOf = (options) => ({
  region: 'iad1', token: 'any', deploymentId: null, resolveBaseUrl: () => new URL(millpond.url), ...options
})
const clientOf = (sdk, options) => new sdk.QueueClient(optionsOf(options))
const statuses = ({ replies }) => replies.map(({ status }) => status)

/** Creates a trigger for a new topic, and returns the topic. */
async function triggered (target, spec = {}) {
  const topic = `t-${randomUUID()}`
  await millpond.trigger(topic, { topic, group: GROUP, target, ...spec })
  return topic
}

function settleUrl ({ headers }) {
  return `${millpond.url}/api/v3/topic/${headers['ce-vqsqueuename']}/consumer/${GROUP}/lease/${headers['ce-vqsreceipthandle']}`
}

for (const [version, sdk] of [['0.6.0', old], ['0.11.0', current]]) {
  describe(`@vercel/queue ${version}`, { concurrency: true }, () => {
    const bytes = (options) => clientOf(sdk, { transport: new sdk.BufferTransport(), ...options })

    test('an unregistered deployment settles inline and header-only pushes of any partition', async (t) => {
      const own = await app(t, 'web', bytes({ deploymentId: 'dpl_never' }))
      const topic = await triggered(own.url)
      const sent = []
      for (const deploymentId of [null, 'dpl_other']) {
        for (const size of [1, 300_000]) sent.push(await bytes({ deploymentId }).send(topic, randomBytes(size)))
      }
      await own.replies.count(4)
      assert.deepEqual([own.handled.length, statuses(own)], [4, [200, 200, 200, 200]])
      for (const { messageId } of sent) assert.equal(await millpond.fate(topic, GROUP, messageId), 'already_processed')
    })

    test('a handler settles its push after its deployment is removed', async (t) => {
      // Only the newest deployment receives unpinned messages, so this test has its own server.
      const server = await new Millpond().start()
      t.after(() => server.stop())
      const at = { resolveBaseUrl: () => new URL(server.url) }
      const remove = () => server.call('DELETE', '/v1/deployments/dpl_1')
      const own = await app(t, 'node', clientOf(sdk, { ...at, deploymentId: 'dpl_1' }), remove)
      await server.call('POST', '/v1/deployments?deployment_id=dpl_1', { triggers: [{ topic: 't', group: GROUP, target: own.url }] })
      const { messageId } = await clientOf(sdk, at).send('t', {})
      await own.replies.count(1)
      assert.deepEqual(statuses(own), [200])
      assert.equal(await server.fate('t', GROUP, messageId), 'already_processed')
    })

    test('a redrive returns dead letters to their group only, with their bytes and content type', async (t) => {
      const queue = `dead-${randomUUID()}`
      await millpond.call('POST', `/v1/queues?queue_id=${queue}`, {})
      let isBroken = true
      const own = await app(t, 'web', bytes(), () => { if (isBroken) throw new Error('on purpose') })
      const topic = await triggered(own.url, { max_deliveries: 1, dead_letter_queue: queue })
      const bodies = [Buffer.alloc(0), Buffer.from('1\n2\n'), randomBytes(600_000)]
      const headers = { 'content-type': 'text/csv' }
      for (const body of bodies) await fetch(`${millpond.url}/api/v3/topic/${topic}`, { method: 'POST', headers, body })
      await millpond.eventually(`/v1/queues/${queue}`, ({ status }) => Number(status.ready_count) === 3)

      isBroken = false
      await millpond.command('queue', 'redrive', queue, '--yes')
      await own.replies.count(6)
      assert.deepEqual(statuses(own), [500, 500, 500, 200, 200, 200])
      const redriven = own.handled.slice(3).sort((a, b) => a.payload.length - b.payload.length)
      assert.deepEqual(redriven.map(({ payload, deliveryCount }) => [payload, deliveryCount]), bodies.map((body) => [body, 1]))
      const inline = own.requests.filter(({ raw }) => raw.length > 0)
      assert.deepEqual(inline.map(({ headers }) => headers['content-type']), ['text/csv', 'text/csv'])

      const other = await fetch(`${millpond.url}/api/v3/topic/${topic}/consumer/other`, {
        method: 'POST', headers: { accept: 'application/x-ndjson', 'vqs-max-messages': '10' }
      })
      assert.equal((await other.text()).trim().split('\n').length, 3, 'another group has only the originals')
    })

    test('a batch is sent and polled', async () => {
      const topic = `t-${randomUUID()}`
      await clientOf(sdk).experimental_sendBatch(topic, [{ payload: 1 }, { payload: 2 }])
      const seen = []
      await new sdk.PollingQueueClient(optionsOf()).receive(topic, GROUP, (payload) => { seen.push(payload) }, { limit: 10 })
      assert.deepEqual(seen, [1, 2])
    })
  })
}

describe('the options that 0.11.0 adds', { concurrency: true }, () => {
  const client = () => clientOf(current)

  test('a concurrency key is refused', async () => {
    await assert.rejects(client().send('keyed', {}, { experimental_concurrencyKey: 'a' }), (error) => {
      assert.ok(error instanceof current.BadRequestError)
      assert.match(error.message, /concurrency keys are not supported/)
      return true
    })
  })

  test('a concurrency key fails only its own part of a batch', async () => {
    const parts = [{ payload: 1, experimental_concurrencyKey: 'a' }, { payload: 2 }]
    const results = await client().experimental_sendBatch('keyed', parts)
    assert.deepEqual(results.map((result) => /concurrency keys are not supported/.test(JSON.stringify(result))), [true, false])
  })

  test('a handoff spends no attempt', async (t) => {
    const retry = () => ({ afterSeconds: 0, experimental_handoff: true })
    const own = await app(t, 'web', client(), () => { if (own.handled.length <= 3) throw new Error('hand off') }, { retry })
    const topic = await triggered(own.url, { max_deliveries: 1 })
    const { messageId } = await client().send(topic, {})
    await own.replies.count(4)
    assert.deepEqual(own.handled.map(({ deliveryCount }) => deliveryCount), [1, 1, 1, 1])
    assert.equal(await millpond.fate(topic, GROUP, messageId), 'already_processed')
  })

  test('a renewed lease is handed off, but not with a delay or twice', async (t) => {
    const own = await serve(t, () => {})
    await client().send(await triggered(own.url, { max_deliveries: 1 }), {})
    await own.requests.count(1)
    const handOff = async (visibilityTimeoutSeconds) => {
      const headers = { 'content-type': 'application/json', 'vqs-experimental-handoff': '1' }
      const body = JSON.stringify({ visibilityTimeoutSeconds })
      const response = await fetch(settleUrl(own.requests[0]), { method: 'PATCH', headers, body })
      return [response.status, response.headers.get('vqs-experimental-handoff')]
    }
    assert.deepEqual(await handOff(600), [200, 'not_immediate'])
    assert.deepEqual(await handOff(0), [200, 'accepted'])
    await own.requests.count(2)
    assert.deepEqual(await handOff(0), [409, null])
  })

  test('a hold is reported as unsupported, and the message is pushed', async (t) => {
    const own = await app(t, 'web', client())
    const sent = await client().send(await triggered(own.url), {}, { experimental_hold: { consumerGroup: GROUP } })
    assert.deepEqual(sent.experimental_notHeld, { reason: 'unsupported' })
    await own.replies.count(1)
    assert.deepEqual(statuses(own), [200])
  })

  test('reruns for coalesced messages are never needed', async (t) => {
    const own = await app(t, 'web', client(), () => {}, { experimental_maxCoalescedReruns: 3 })
    await client().send(await triggered(own.url), {})
    await own.replies.count(1)
    assert.deepEqual([own.handled.length, statuses(own)], [1, [200]])
  })
})
