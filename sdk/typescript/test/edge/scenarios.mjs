// What a client that all requests share must do on every runtime.

import assert from 'node:assert/strict'

import { Millpond, newJobId, TerminalError } from '../../dist/index.js'
import { startProxy } from '../support/proxy.mjs'
import { startServer } from '../support/server.mjs'
import { DEADLINE_MS, eventually } from '../support/wait.mjs'
import { bundle } from './runtimes.mjs'

const TEN = [...Array(10).keys()]
const chunksOf = (events) => events.filter(({ type }) => type === 'chunk').map(({ data }) => data)
export const messagesOf = (text) => [...text.matchAll(/^data: (.*)$/gm)].map(([, json]) => JSON.parse(json))

const SCENARIOS = {
  async 'ten concurrent requests get their own results, from a cold start and again'({ call, work }) {
    await work((number) => number * 2)
    const double = async (number) => call('result', (await call('enqueue', null, number)).id)
    for (let round = 0; round < 3; round++) {
      assert.deepEqual(
        await Promise.all(TEN.map(double)),
        TEN.map((number) => number * 2)
      )
    }
  },

  async 'a request that ends during its declaration or its send blocks no other'({ call, proxy }) {
    for (const number of [1, 2]) {
      let release
      const held = new Promise((resolve) => (release = resolve))
      proxy.delay = () => held
      await call('abandon', null, number)
      release()
      assert.equal((await call('enqueue', null, number)).created, true)
    }
  },

  async 'a send and a signal whose responses are lost are stored once'({ call, proxy, queue }) {
    const lost = new Set(['send', 'signal'])
    proxy.drop = ({ url }) => lost.delete(url.split(':').at(-1))
    const { id, created } = await call('enqueue', null, 'é😀')
    assert.deepEqual([created, (await call('sendSignal', id, 'go')).created, lost.size], [true, true, 0])
    assert.equal((await call('steps', id)).length, 1)
    assert.equal((await call('get', id)).data, 'é😀')
    assert.equal(await queue.purge(['created']), 1)
  },

  async 'a send and a wait for a result outlast an outage'({ call, proxy, work }) {
    const statuses = [502, 503]
    proxy.refuse = () => statuses.pop()
    const { id } = await call('enqueue', null, 1)
    statuses.push(504)
    await work(() => 'done')
    assert.deepEqual([await call('result', id), statuses], ['done', []])
  },

  async 'a handle reports each end of a job'({ call, work, queue }) {
    const { id } = await call('enqueue', null, 1, { dedupKey: 'a' })
    const again = await call('enqueue', null, 2, { dedupKey: 'a' })
    assert.deepEqual(again, { id, queue: queue.name, created: false, reason: 'duplicate_key' })
    await assert.rejects(call('result', id, { timeoutMs: 1 }), { code: 'result_timeout', isOurs: true })
    assert.deepEqual([await call('cancel', id), await call('cancel', id)], [true, false])
    assert.match(await call('why', id), /cancelled/)
    await assert.rejects(call('result', id), { code: 'job_cancelled' })
    await assert.rejects(call('sendSignal', id, 'go'), { code: 'invalid_state' })
    await queue.deleteJobs(id)
    await assert.rejects(call('result', id), { code: 'job_not_found', status: 404 })

    await queue.delete()
    const failing = await call('enqueue', null, 3)
    let runs = 0
    await work(() => (++runs === 1 ? Promise.reject(new TerminalError('no credit')) : 'paid'))
    await assert.rejects(call('result', failing.id), { code: 'job_failed', message: /no credit/ })
    assert.equal(await call('retry', failing.id, { discardSteps: true }), true)
    assert.equal(await call('result', failing.id), 'paid')
  },

  async 'ten viewers get each chunk once, although the first viewer leaves'({ call, post, work }) {
    await work(async (_, job) => {
      await job.step('greet', () => job.emit('Hello'))
      job.emit(await job.receiveSignal('name'))
    })
    const { id } = await call('enqueue', null, null)
    await eventually('the job waits', async () => (await call('steps', id)).length === 2)
    const view = (headers) => post({ method: 'eventsResponse', id }, headers)
    const leaving = await view()
    const viewers = await Promise.all(TEN.map(() => view()))
    await leaving.body.cancel()
    const [events] = await Promise.all([call('events', id), call('sendSignal', id, 'name', 'Ada')])
    assert.deepEqual(chunksOf(events), ['Hello', 'Ada'])
    for (const viewer of viewers) assert.deepEqual(chunksOf(messagesOf(await viewer.text())), ['Hello', 'Ada'])

    const resumed = await view({ 'last-event-id': events.find(({ type }) => type === 'chunk').id })
    assert.deepEqual(chunksOf(messagesOf(await resumed.text())), ['Ada'])
    assert.equal((await view({ 'last-event-id': events.at(-1).id })).status, 204)
    assert.equal((await post({ method: 'eventsResponse', id: newJobId() })).status, 404)
  }
}

/** `start(t, code, client)` serves the bundled application, and returns its URL. */
export async function runScenarios(t, client, start) {
  const server = await startServer()
  const backend = new Millpond({ url: server.url })
  t.after(() => backend.close().then(() => server.stop('SIGKILL')))
  const proxy = await startProxy(t, server.url)
  const url = await start(t, await bundle(client, proxy.url), client)
  for (const [index, [name, scenario]] of Object.entries(SCENARIOS).entries()) {
    const queue = backend.jobQueue(`task-${index}`)
    const post = (body, headers) =>
      fetch(url, { method: 'POST', headers, body: JSON.stringify({ ...body, queue: queue.name }) })
    const call = async (method, id, ...args) => {
      const { value, error } = await (await post({ method, id, args })).json()
      if (error) throw Object.assign(new Error(error.message), error)
      return value
    }
    const work = (handler) => backend.work({ tasks: [backend.task(queue.name, { logFailures: false }, handler)] })
    await t.test(name, { timeout: DEADLINE_MS }, () => scenario({ call, post, work, proxy, queue }))
  }
}
