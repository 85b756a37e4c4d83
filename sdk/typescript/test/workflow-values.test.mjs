// The guarantee: a workflow gets each result and error exactly as its step produced it, or the job fails.

import assert from 'node:assert/strict'
import * as fc from 'fast-check'
import { Millpond, StepError, TerminalError } from 'millpond'
import { z } from 'zod'

import { describeError, restoreError } from '../dist/worker/steps/strict/errors.js'
import { test, testInShards } from './support/shards.mjs'

const app = new Millpond({ url: 'http://127.0.0.1:9' })
let declared = 0
const run = (handler, options) =>
  app.workflow(`w${++declared}`, { retryLimit: 0, ...options }, (_, job) => handler(job)).run()
const fail = (error) => () => Promise.reject(error)
const caught = (error, use, options) => run((job) => job.step('s', fail(error)).catch(use), options)
const shards = { file: import.meta.url, count: 500 }

const { value: values } = fc.letrec((tie) => ({
  value: fc.oneof(
    { maxDepth: 3 },
    fc.constantFrom(undefined, null, true, -0, NaN, -Infinity, '$u', '\ud83d', 'a\0'),
    ...[fc.double(), fc.bigInt(), fc.string({ unit: 'binary' }), fc.date({ noInvalidDate: true }), fc.uint8Array()],
    fc.uint8Array().map((bytes) => Buffer.from(bytes)),
    fc.uint8Array().map(({ buffer }) => buffer),
    fc.array(tie('value'), { maxLength: 3 }),
    fc.array(tie('value'), { maxLength: 3 }).map((items) => new Set(items)),
    fc.array(fc.tuple(tie('value'), tie('value')), { maxLength: 2 }).map((entries) => new Map(entries)),
    fc.dictionary(fc.constantFrom('a', 'b', '0', '__proto__', 'length'), tie('value'), { noNullPrototype: true })
  )
}))

testInShards('a result, and the fields of an error, are restored exactly', shards, async ({ numRuns, seed }) => {
  let given
  const echo = app.workflow('echo', { retryLimit: 0 }, async (_, job) => {
    const error = await job.step('error', fail(Object.assign(new TypeError('no'), { detail: given }))).catch((e) => e)
    return [await job.step('result', () => given), error.detail, error instanceof TypeError]
  })
  const property = fc.property(values, async (value) => {
    given = value
    assert.deepEqual(await echo.run(), [value, value, true])
  })
  await fc.assert(property, { numRuns: Math.ceil(numRuns / 2), seed })
})

testInShards(
  'a test of a restored error is right or refused, whatever a deploy renames or lists',
  shards,
  async ({ numRuns, seed }) => {
    const hierarchy = (names) => {
      const named = (index, Base) => Object.defineProperty(class extends Base {}, 'name', { value: names[index] })
      const [a, b] = [named(0, Error), named(1, RangeError)]
      const c = named(2, a)
      return [a, b, c, named(3, c), Error, RangeError]
    }
    const release = fc.record({
      names: fc.array(fc.constantFrom('e', 'n', 's'), { minLength: 4, maxLength: 4 }),
      listed: fc.subarray([0, 1, 2, 3])
    })
    const property = fc.property(release, release, fc.nat(5), fc.nat(5), (before, after, thrown, tested) => {
      const [old, current] = [hierarchy(before.names), hierarchy(after.names)]
      const keys = (classes, { listed }) => new Map(listed.map((index) => [`key${index}`, classes[index]]))
      const stored = JSON.stringify(describeError(new old[thrown]('no'), keys(old, before)))
      let isRefused = false
      const error = restoreError(JSON.parse(stored), keys(current, after), () => (isRefused = true))
      const isInstance = error instanceof current[tested]
      if (tested > 3 || (before.listed.includes(tested) && after.listed.includes(tested))) assert.ok(!isRefused)
      assert.ok(isRefused || isInstance === new old[thrown]() instanceof old[tested])
    })
    await fc.assert(property, { numRuns: numRuns * 2, seed })
  }
)

test('toJSON is followed, and a handle is restored', async () => {
  class Row {
    toJSON = () => ({ due: new Date(5) })
  }
  const other = app.task('other').job('0198c0de-0000-7000-8000-000000000000')
  const { row, url, handle } = await run((job) =>
    job.step('s', () => ({ row: new Row(), url: new URL('a://b'), handle: other }))
  )
  assert.deepEqual([row, url, handle.id, handle.queue], [{ due: new Date(5) }, 'a://b', other.id, 'other'])
  assert.ok(handle instanceof other.constructor)
})

const circle = {}
circle.self = circle
for (const [value, problem] of [
  [new Response(''), 'result is an instance of Response'],
  [{ rows: [{ save() {} }] }, 'result.rows.0.save is a function'],
  [{ error: new Error('no') }, 'result.error is an instance of Error'],
  [Object.assign([1], { count: 1 }), 'result is an array with its own class or properties'],
  [new (class Zoned extends Date {})(), 'result is an instance of Zoned'],
  [circle, 'result.self is a circular reference'],
  ['x'.repeat(2 ** 20), 'result is 1048578 bytes long']
]) {
  test(`a job fails, whatever it catches, if its ${problem}`, async () => {
    const message = new RegExp(`^step "s": it has run, but ${problem}.*discardResult`)
    await assert.rejects(
      run((job) => job.step('s', () => value).catch(assert.fail)),
      { message }
    )
    assert.equal(await run((job) => job.step('s', () => value, { discardResult: true })), undefined)
  })
}

const MARK = Symbol.for('models.error')
class ApiError extends Error {
  name = 'ApiError';
  [MARK] = true
  #status = 402
  rows = Array.from({ length: 2500 }, (_, id) => ({ id }))
  response = { status: 402, socket: new (class Socket {})(), headers: { authorization: 'Basic abc', etag: '1' } }
  nextPageToken = 'p2'
  get status() {
    return this.#status
  }
  isRetryable() {
    return this.status >= 500
  }
}

test('an error of another class becomes a StepError with its fields, markers and causes', async () => {
  const error = await caught(new ApiError('declined', { cause: new TerminalError('inner') }), (e) => [e])
  const [{ name, message, status, rows, response, nextPageToken, cause }] = error
  assert.ok(error[0] instanceof StepError && error[0][MARK] && cause instanceof TerminalError)
  assert.deepEqual([name, message, status, rows.length, nextPageToken], ['ApiError', 'declined', 402, 2500, 'p2'])
  assert.deepEqual({ ...response, headers: { ...response.headers } }, { status: 402, headers: { etag: '1' } })
})

test('a listed class keeps its methods', async () => {
  const use = (error) => [error instanceof ApiError, error.isRetryable()]
  assert.deepEqual(await caught(new ApiError(), use, { errors: { ApiError } }), [true, false])
})

for (const [use, problem] of [
  [(error) => error instanceof ApiError, /tested against the class ApiError.*add that class to the option errors/],
  [(error) => error.isRetryable?.(), /the field isRetryable .* is a function/],
  [(error) => error.response.socket, /the field socket .* is an instance of Socket/],
  [(error) => error.response.headers.authorization, /the field authorization .* is a credential/]
]) {
  test(`using a part that is not stored fails the job: ${problem.source}`, async () => {
    const swallow = (error) => {
      try {
        return use(error)
      } catch {
        return 'swallowed'
      }
    }
    await assert.rejects(caught(new ApiError(), swallow), { name: 'TerminalError', message: problem })
  })
}

test('a ZodError keeps its issues, and passes its own test', async () => {
  const { error } = z.object({ n: z.number() }).safeParse({})
  const use = (each) => [each instanceof z.ZodError, each.issues[0].path]
  assert.deepEqual(await caught(error, use, { errors: { Zod: z.ZodError } }), [true, ['n']])
})

test('a list that is too long is lost as a whole, and the other fields stay', async () => {
  const error = Object.assign(new Error('no'), { rows: Array(50_000).fill('row'), code: 'E1' })
  assert.equal(await caught(error, ({ code }) => code), 'E1')
  await assert.rejects(
    caught(error, ({ rows }) => rows.length),
    /the field rows/
  )
})

test('a step can throw a restored error again, and the job can fail with it', async () => {
  const wrap = (job) =>
    job.step('a', fail(new ApiError('first'))).catch((cause) => job.step('b', fail(new Error('second', { cause }))))
  await assert.rejects(run(wrap), ({ message, cause }) => message === 'second' && cause.status === 402)
})
