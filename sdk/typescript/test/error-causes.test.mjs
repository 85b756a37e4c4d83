import assert from 'node:assert/strict'
import { describe, test } from 'node:test'

import { errorText } from '../dist/base/error-text.js'
import { briefError } from '../dist/base/stored-error.js'
import { untilState, useClient } from './support/client.mjs'

const errorWith = (message, fields) => Object.assign(new Error(message), fields)
const refused = (address) => errorWith(`connect ECONNREFUSED ${address}`, { code: 'ECONNREFUSED' })
const fetchFailed = (cause) => new TypeError('fetch failed', { cause })
const everyAddress = (port) =>
  Object.assign(new AggregateError([refused(`::1:${port}`), refused(`127.0.0.1:${port}`)]), { code: 'ECONNREFUSED' })

/** As in zod 3, whose `errors` are the issues. zod 4 has only the message. */
function zodError(path, message, count = 1) {
  const errors = Array(count).fill({ code: 'invalid_type', expected: 'number', path, message })
  return errorWith(JSON.stringify(errors, null, 2), { name: 'ZodError', errors })
}

function prismaError(code, reason, input = '') {
  const message = `\nInvalid \`prisma.user.create()\` invocation:\n\n${input}\n${reason}`
  return errorWith(message, { name: 'PrismaClientKnownRequestError', code })
}

const UNIQUE = 'Unique constraint failed on the fields: (`email`)'
/** Each group's error, and the failures that belong to it. */
const GROUPS = {
  'ZodError: items.price: Required': [
    zodError(['items', 0, 'price'], 'Required'),
    zodError(['items', 12, 'price'], 'Required', 30)
  ],
  'ZodError: to: Invalid email': [zodError(['to'], 'Invalid email')],
  [`PrismaClientKnownRequestError: prisma.user.create(): ${UNIQUE} [code P2002]`]: [
    prismaError('P2002', UNIQUE),
    prismaError('P2002', UNIQUE, `{\n${'  name: "Ada",\n'.repeat(300)}}\n`)
  ],
  'PrismaClientKnownRequestError: prisma.user.create(): Null constraint violation [code P2011]': [
    prismaError('P2011', 'Null constraint violation')
  ],
  'TypeError: fetch failed (caused by Error: connect ECONNREFUSED ::#:#)': [80, 8080]
    .map(everyAddress)
    .map(fetchFailed),
  'TypeError: fetch failed (caused by SocketError: other side closed [code UND_ERR_SOCKET])': [
    fetchFailed(errorWith('other side closed', { name: 'SocketError', code: 'UND_ERR_SOCKET' }))
  ],
  'AggregateError: All promises were rejected (caused by RangeError: too far)': [
    new AggregateError([new RangeError('too far')], 'All promises were rejected')
  ]
}
const ERRORS = Object.values(GROUPS).flat()

describe('failures are grouped by message, code and innermost cause', () => {
  const fixture = useClient()

  async function checkGroups(queue) {
    const { groups } = await (await fetch(`${fixture.server.url}/v1/queues/${queue}/failures`)).json()
    assert.deepEqual(
      Object.fromEntries(groups.map(({ error, count }) => [error, count])),
      Object.fromEntries(Object.entries(GROUPS).map(([error, members]) => [error, members.length]))
    )
  }

  test('for jobs', async () => {
    const queue = await fixture.newQueue({ retryLimit: 0 })
    const sent = await queue.sendAll(ERRORS.map((_, data) => ({ data })))
    await queue.work(({ data }) => Promise.reject(ERRORS[data]), { onError() {} })
    for (const { id } of sent) await untilState(queue, id, 'failed')
    await checkGroups(queue.name)
  })

  test('for plain messages', async () => {
    const queue = fixture.millpond.queue('plain')
    await queue.create({ maxDeliveries: 1 })
    for (const error of ERRORS) {
      await queue.send({})
      await queue.nack(await queue.lease(), { error })
    }
    await checkGroups('plain')
  })
})

test('a shortened error keeps its code and its innermost cause', () => {
  let cause = refused('10.0.0.7:80')
  for (let depth = 0; depth < 10; depth++) cause = new Error('€'.repeat(3000), { cause })
  const error = errorWith('x'.repeat(3000), { code: 'E1', cause })
  const text = errorText(error)
  assert.match(text, /\nCode: E1\n.*\nCaused by: Error: connect ECONNREFUSED 10.0.0.7:80\nCode: ECONNREFUSED$/s)
  assert.ok(Buffer.byteLength(text) <= 1840)
  const brief = briefError(error)
  assert.deepEqual(
    [brief.code, brief.cause],
    ['E1', { name: 'Error', message: 'connect ECONNREFUSED 10.0.0.7:80', code: 'ECONNREFUSED' }]
  )
})

test('a cycle of causes ends', () => {
  const error = new Error('outer')
  error.cause = new Error('inner', { cause: error })
  assert.deepEqual(errorText(error).match(/Caused by.*/g), ['Caused by: Error: inner'])
})
