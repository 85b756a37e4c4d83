// What a handler returns, throws and changes, and what is stored as a result.

import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { cpSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { MillpondError, RetryAfterError, SnoozeError, TerminalError } from 'millpond'

import { collect, untilState, useClient } from './support/client.mjs'
import { repository, temporaryDirectory } from './support/server.mjs'

const fixture = useClient()

describe('the results of a batch', () => {
  const settle = (jobs) =>
    Promise.allSettled(jobs.map(({ data }) => (data === 3 ? Promise.reject(new Error('3 is bad')) : data)))
  const sort = (jobs) => jobs.sort((a, b) => a.data - b.data)

  for (const [what, select, warnings] of [
    ['sorts its jobs', sort, ['batch_reordered']],
    [
      'sorts copies of its jobs in their place',
      (jobs) => sort(Object.assign(jobs, structuredClone(jobs))),
      ['batch_reordered']
    ],
    ['shifts its jobs', (jobs) => [jobs.shift(), jobs.shift(), jobs.shift()], []],
    ['overwrites a job', (jobs) => [...jobs.splice(0, 3, jobs[1], jobs[1], undefined)], []]
  ]) {
    test(`belong to the right jobs if the handler ${what}`, async () => {
      const queue = await fixture.newQueue({ retryLimit: 0 })
      await queue.sendAll([3, 1, 2, 6, 4, 5].map((data) => ({ data })))
      const codes = []
      const options = { batchSize: 3, concurrency: 2, onError: ({ code }) => codes.push(code) }
      await (await queue.workBatches((jobs) => settle(select(jobs)), options)).stop()
      const outcomes = (await collect(queue.findJobs())).map(({ state, output }) =>
        state === 'failed' ? output.message : output
      )
      assert.deepEqual([outcomes, codes], [['3 is bad', 1, 2, 6, 4, 5], warnings])
    })
  }
})

test('a lone surrogate becomes U+FFFD in an output, an error and progress', async () => {
  const queue = await fixture.newQueue({ retryLimit: 0 })
  const textWith = (half) => `😀 ${half} \\${half} \\ud83d`
  const [text, stored] = [textWith('😀'.slice(0, 1)), textWith('\ufffd')]
  const [returned, thrown] = await queue.sendAll([{ data: 'return' }, { data: 'throw' }])
  const errors = []
  const handler = ({ data }, { progress }) => {
    progress({ text })
    if (data === 'throw') throw new Error('failed', { cause: new Error(text) })
    return { [text]: [text] }
  }
  await queue.work(handler, { concurrency: 2, onError: (error) => errors.push(error) })
  assert.deepEqual(await queue.result(returned.id), { [stored]: [stored] })
  const { output, progress } = await untilState(queue, thrown.id, 'failed')
  assert.deepEqual([output.cause.message, progress, errors], [stored, { text: stored }, []])
})

test('a negative delay is 0', async () => {
  const delayMs = -300
  const queue = await fixture.newQueue({ retryLimit: 2, retryDelayMs: 3_600_000 })
  const { id } = await queue.send({}, { delayMs })
  await queue.hold({ delayMs })
  await queue.release(await queue.fetch(), { delayMs })
  await queue.fail(await queue.fetch(), { delayMs })
  const errors = [new SnoozeError({ delayMs, holdQueue: true }), new RetryAfterError('busy', { delayMs })]
  await queue.work(({ retryCount }) => (errors.length > 0 ? Promise.reject(errors.shift()) : retryCount))
  assert.equal(await queue.result(id), 2)
  assert.throws(() => new SnoozeError({ delayMs: -Infinity }), { field: 'delayMs' })
  await assert.rejects(queue.send({}, { retryDelayMs: -1 }), { field: 'retryDelayMs' })
})

test('the errors of a second copy of the SDK keep their meaning', async () => {
  const [sdk, copy] = [join(repository, 'sdk/typescript'), temporaryDirectory()]
  for (const name of ['dist', 'package.json']) cpSync(join(sdk, name), join(copy, name), { recursive: true })
  symlinkSync(join(sdk, 'node_modules'), join(copy, 'node_modules'))
  const second = await import(join(copy, 'dist/index.js'))
  assert.notEqual(second.TerminalError, TerminalError)
  class Declined extends second.TerminalError {}

  const queue = await fixture.newQueue({ retryLimit: 5, retryDelayMs: 3_600_000 })
  const { id } = await queue.send({})
  const delay = { delayMs: 0 }
  const errors = [new second.SnoozeError(delay), new second.RetryAfterError('busy', delay), new Declined('no')]
  await queue.work(() => Promise.reject(errors.shift()))
  assert.equal((await untilState(queue, id, 'failed')).retryCount, 1)

  assert.ok(new second.MillpondError('closed', '') instanceof MillpondError)
  const values = [new Declined(), new TerminalError(), new Error(), Object.create(null), null, 'TerminalError']
  assert.deepEqual(
    values.map((value) => value instanceof TerminalError),
    [true, true, false, false, false, false]
  )
  assert.deepEqual(
    values.map((value) => value instanceof Declined),
    [true, false, false, false, false, false]
  )
})

test('each call starts in the context of `work`, whatever other calls enter', async () => {
  const queue = await fixture.newQueue()
  const sent = await queue.sendAll(Array.from({ length: 20 }, (_, data) => ({ data })))
  const storage = new AsyncLocalStorage()
  const handler = async ({ data }) => {
    const first = storage.getStore()
    storage.enterWith(data)
    await setImmediate()
    return [first, storage.getStore()]
  }
  await storage.run('worker', () => queue.work(handler, { concurrency: 4 }))
  assert.deepEqual(
    await Promise.all(sent.map(({ id }) => queue.result(id))),
    sent.map((_, data) => ['worker', data])
  )
})
