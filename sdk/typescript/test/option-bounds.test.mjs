/** HTTP, SQL and the SDK each check a job's options. This table keeps their bounds the same. */

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { inspect } from 'node:util'
import { Millpond } from 'millpond'
import pg from 'pg'

import { collect } from './support/client.mjs'
import { startPostgres } from './support/postgres.mjs'
import { startServer } from './support/server.mjs'

const DAY = 86_400_000
const CENTURY = 36_525 * DAY
const LONGEST_QUEUE = 'q'.repeat(255)

/** Returns text with fewer characters than bytes. */
const bytes = (count) => 'é'.padEnd(count - 1, 'x')
const entries = (count) => Object.fromEntries(Array.from({ length: count }, (_, index) => [`k${index}`, '']))
const range = (least, most) => ({ accepted: [least, most], refused: [least - 1, most + 1] })
const text = (most) => ({ accepted: ['x', bytes(most)], refused: ['', bytes(most + 1)] })
const groups = (names) => names.flatMap((name) => [{ id: name }, { id: 'g', tier: name }])
const BOOLEAN = { accepted: [false, true], refused: [1] }
const QUEUE = { accepted: ['d', LONGEST_QUEUE], refused: ['', `${LONGEST_QUEUE}q`] }

/** By the SDK's names. `needs` has the options without which one is invalid. */
const BOUNDS = {
  cost: range(0, 1e12),
  data: { accepted: [bytes((4 << 20) - 2)], refused: [bytes((4 << 20) - 1)] },
  deadLetter: QUEUE,
  debounce: { ...BOOLEAN, needs: { throttleMs: 1000 } },
  debounceDelayMaxMs: { ...range(5, CENTURY), needs: { singletonKey: 'k', debounceDelayMs: 5 } },
  debounceDelayMs: { ...range(0, CENTURY), needs: { singletonKey: 'k' } },
  dedupKey: text(1024),
  dedupWindowMs: { ...range(1000, CENTURY), needs: { dedupKey: 'k' } },
  // A delay is often computed from a time that has just passed.
  delayMs: { ...range(0, CENTURY), clampedBySdk: -1 },
  deleteAfterMs: range(0, CENTURY),
  deleteFailedAfterMs: range(0, CENTURY),
  expireInMs: range(1000, 14 * DAY),
  group: { accepted: groups(text(255).accepted), refused: groups(text(255).refused) },
  heartbeatMs: range(1000, 14 * DAY),
  id: {
    accepted: ['00000000-0000-0000-0000-000000000000', 'ffffffff-ffff-ffff-ffff-ffffffffffff'],
    refused: ['00000000-0000-0000-0000-00000000000', 'ffffffff-ffff-ffff-ffff-fffffffffffg']
  },
  onComplete: QUEUE,
  onFailure: QUEUE,
  onFailureTask: text(255),
  priority: range(-(2 ** 31), 2 ** 31 - 1),
  rerunLost: BOOLEAN,
  retentionMs: range(1000, CENTURY),
  retryBackoff: BOOLEAN,
  retryDelayMaxMs: range(0, CENTURY),
  retryDelayMs: range(0, CENTURY),
  retryFactorPermille: range(1000, 1_000_000),
  retryLimit: range(0, 2 ** 31 - 1),
  singletonKey: text(1024),
  // The upper bound advances while the test runs.
  startAt: {
    accepted: [new Date(0), new Date(Date.now() + CENTURY)],
    refused: [new Date(-1), new Date(Date.now() + CENTURY + DAY)]
  },
  // SQL takes only whole seconds, so it would refuse a millisecond more whatever its bound.
  throttleMs: { accepted: [1000, CENTURY], refused: [0, 999, CENTURY + 1, CENTURY + 1000] },
  traceContext: {
    accepted: [{}, entries(16), { [bytes(64)]: '' }, { k: bytes(8191) }],
    refused: [entries(17), { '': '' }, { [bytes(65)]: '' }, { k: bytes(8192) }]
  }
}

const wireName = (name) => name.replace(/Ms$/, '').replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`)
const wireField = ([name, value]) => [wireName(name), name.endsWith('Ms') ? `${value / 1000}s` : value]
const wireJob = (job) => Object.fromEntries(Object.entries(job).map(wireField))

let cluster, server, client, db
let queues = 0

before(async () => {
  cluster = await startPostgres()
  server = await startServer({ databaseUrl: cluster.url })
  client = new Millpond({ url: server.url })
  for (const name of QUEUE.accepted) await client.jobQueue(name).create()
  db = new pg.Client(cluster.url)
  await db.connect()
})

after(async () => {
  await db.end()
  await client.close()
  await server.stop()
  await cluster.stop()
})

async function sendOverHttp(queue, job) {
  const response = await fetch(`${server.url}/v1/jobQueues/${queue.name}:send`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ jobs: [wireJob(job)] })
  })
  const body = await response.json()
  if (!response.ok) throw Object.assign(new Error(body.detail), body)
}

const sendFromSql = (queue, job) =>
  db.query('select millpond.send_jobs($1, $2)', [queue.name, JSON.stringify([wireJob(job)])])

const sendWithSdk = (queue, { data, ...options }) => queue.send(data, options)

async function sendInTransaction(queue, job) {
  await db.query('begin')
  try {
    await sendWithSdk(queue, { ...job, db })
  } finally {
    assert.equal((await db.query('commit')).command, 'COMMIT', 'the transaction was aborted')
  }
}

const word = (name) => new RegExp(`\\b${name}\\b`)
const sdkRefusal = (name) => ({ field: word(name) })
const PATHS = {
  HTTP: { send: sendOverHttp, refusal: (name) => ({ field: word(wireName(name)) }) },
  SQL: { send: sendFromSql, refusal: (name) => ({ code: '22023', message: word(wireName(name)) }) },
  'the SDK': { send: sendWithSdk, refusal: sdkRefusal, isSdk: true },
  'a transaction': { send: sendInTransaction, refusal: sdkRefusal, isSdk: true }
}

test('every option of HTTP and SQL has a row', async () => {
  const names = new Set(Object.keys(BOUNDS).map(wireName))
  const { components } = await (await fetch(`${server.url}/openapi.json`)).json()
  const fields = Object.keys(components.schemas.JobSendInput.properties.jobs.items.properties)
  // The SDK sets these two itself.
  assert.deepEqual(new Set([...names, 'declared_options', 'send_id']), new Set(fields))
  const { rows } = await db.query('select millpond.job_fields() as fields')
  assert.deepEqual(new Set([...names, 'declared_options']), new Set(['data', ...rows[0].fields]))
})

for (const [name, { accepted, refused, needs, clampedBySdk }] of Object.entries(BOUNDS)) {
  for (const [path, { send, refusal, isSdk }] of Object.entries(PATHS)) {
    test(`the bounds of ${name} through ${path}`, async () => {
      for (const value of [...accepted, ...refused]) {
        const queue = client.jobQueue(`queue-${++queues}`)
        await queue.create()
        const shown = inspect(value, { maxStringLength: 20 })
        const isAccepted = accepted.includes(value) || (isSdk && value === clampedBySdk)
        const sent = send(queue, { ...needs, [name]: value })
        if (isAccepted) await assert.doesNotReject(sent, shown)
        else await assert.rejects(sent, refusal(name))
        // The server checks a send from SQL again, after its commit.
        const jobs = await collect(queue.findJobs())
        assert.deepEqual(
          jobs.map(({ state }) => state),
          isAccepted ? ['created'] : [],
          shown
        )
      }
    })
  }
}

test('a transaction survives a throttle that SQL would refuse', async () => {
  await assert.rejects(sendInTransaction(client.jobQueue('d'), { throttleMs: 1500 }), { field: 'throttleMs' })
})
