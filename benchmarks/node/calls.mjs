// Measures calls, and prints two Markdown tables. Each ratio is that of two runs in one round.
//
// ONLY=fan-out: one job calls MESSAGES children on SQLite, beside a batch of as many. Both are timed from the first send
// to the result. Only the call reads its children's results.
//
// ONLY=dbos: each of 64 parents calls CALLS children in turn, beside DBOS's queued child workflows on the same
// PostgreSQL. DBOS runs a parent in its caller, so only Millpond's rate includes the parents' delivery.

import assert from 'node:assert/strict'
import { fork } from 'node:child_process'
import { once } from 'node:events'

import { Millpond } from '../../sdk/typescript/dist/index.js'
import { startPostgres } from '../../sdk/typescript/test/support/postgres.mjs'
import { startServer } from '../../sdk/typescript/test/support/server.mjs'
import { configureDbos } from './dbos.mjs'
import { peakMegabytes, rounds, spread } from './measure.mjs'

const CONCURRENCY = 64
const CALLS = Number(process.env.CALLS ?? 3)
const SECONDS_EACH = Number(process.env.SECONDS_EACH ?? 3)
const MESSAGES = Number(process.env.MESSAGES ?? 100_000)

// By default DBOS polls its queue and each result once a second, which would limit it to 64 calls per second. Faster
// polls for results cost it CPU time, so several settings run, and Millpond is compared with each round's best.
const DBOS_QUEUE_POLL_MS = 10
const DBOS_SETTINGS = [
  { poolSize: 10, resultPollMs: 50 },
  { poolSize: 10, resultPollMs: 200 },
  { poolSize: CONCURRENCY, resultPollMs: 200 }
]

const increment = async (number) => number + 1

/** Runs `use` with a new server, a client and the children's task. */
async function withMillpond(databaseUrl, use) {
  const server = await startServer({ databaseUrl })
  const app = new Millpond({ url: server.url })
  try {
    return await use({ server, app, child: app.task('child', { concurrency: CONCURRENCY }, increment) })
  } finally {
    await app.close()
    await server.stop()
  }
}

function fanOut({ isBatch }) {
  return withMillpond(undefined, async ({ server, app, child }) => {
    function* children() {
      for (let number = 0; number < MESSAGES; number++) yield child.prepare(number)
    }
    const final = app.task('final', (_, job) => job.batch.counts.completed)
    const parent = app.task('parent', async (_, job) => {
      const results = await job.callAll('children', [...children()])
      assert.ok(results.every((result, index) => result === index + 1))
      return results.length
    })
    await app.work()
    const start = performance.now()
    const handle = await (isBatch ? app.sendBatch(children(), { final: final.prepare() }) : parent.enqueue())
    assert.equal(await handle.result(), MESSAGES)
    const rate = (MESSAGES * 1000) / (performance.now() - start)
    return { rate, server: peakMegabytes(server.pid()), worker: peakMegabytes(process.pid) }
  })
}

async function callInTurn(call) {
  let result = 0
  for (let calls = 0; calls < CALLS; calls++) result = await call(result)
  return result
}

async function callsPerSecond(runParent) {
  async function rate(seconds) {
    const start = performance.now()
    let parents = 0
    async function repeat() {
      for (; performance.now() - start < seconds * 1000; parents++) assert.equal(await runParent(), CALLS)
    }
    await Promise.all(Array.from({ length: CONCURRENCY }, repeat))
    return (parents * CALLS * 1000) / (performance.now() - start)
  }
  // Warms up the JIT compiler and the connections.
  await rate(SECONDS_EACH / 2)
  return rate(SECONDS_EACH)
}

function millpond({ databaseUrl }) {
  return withMillpond(databaseUrl, async ({ app, child }) => {
    const parent = app.task('parent', { concurrency: CONCURRENCY }, (_, job) =>
      callInTurn((number) => job.call(`child-${number}`, child.prepare(number)))
    )
    await app.work()
    return callsPerSecond(async () => (await parent.enqueue()).result())
  })
}

async function dbos({ resultPollMs, ...settings }) {
  const DBOS = configureDbos(settings)
  const child = DBOS.registerWorkflow(increment, { name: 'child' })
  async function call(number) {
    const handle = await DBOS.startWorkflow(child, { queueName: 'children' })(number)
    return handle.getResult({ pollingIntervalMs: resultPollMs })
  }
  const parent = DBOS.registerWorkflow(() => callInTurn(call), { name: 'parent' })
  await DBOS.launch()
  try {
    await DBOS.registerQueue('children', { minPollingIntervalMs: DBOS_QUEUE_POLL_MS })
    return await callsPerSecond(parent)
  } finally {
    await DBOS.shutdown()
  }
}

/** Each run has a new process, for its own peak memory and without the other library's AsyncLocalStorage. */
async function runApart(subject) {
  const run = fork(import.meta.filename, [JSON.stringify(subject)])
  const exited = once(run, 'exit').then(([code]) => assert.equal(code, 0))
  const [[result]] = await Promise.all([once(run, 'message'), exited])
  return result
}

/** Returns each round's results in the order of `subjects`. Every other round runs them in reverse. */
async function alternate(subjects, measure) {
  async function round(number) {
    const results = new Map()
    for (const subject of number % 2 ? subjects.toReversed() : subjects) results.set(subject, await measure(subject))
    return subjects.map((subject) => results.get(subject))
  }
  return (await rounds([round]))[0]
}

async function compareWithBatch() {
  const results = await alternate([{ run: 'fanOut' }, { run: 'fanOut', isBatch: true }], runApart)
  console.log(`| ${MESSAGES.toLocaleString('en-US')} jobs | Jobs per second | Server's peak, MB | Worker's peak, MB |`)
  console.log('| --- | ---: | ---: | ---: |')
  for (const [index, label] of ['`callAll`', 'A batch'].entries()) {
    const cells = ['rate', 'server', 'worker'].map((figure) => spread(results.map((round) => round[index][figure])))
    console.log(`| ${label} | ${cells.join(' | ')} |`)
  }
  console.log(`\nThe call's ratio to the batch: ${spread(results.map(([call, batch]) => call.rate / batch.rate))}\n`)
}

async function compareWithDbos() {
  const postgres = await startPostgres({ fsync: 'on' })
  const measure = async (subject) => runApart({ ...subject, databaseUrl: await postgres.createDatabase() })
  const subjects = [{ run: 'millpond' }, ...DBOS_SETTINGS.map((settings) => ({ run: 'dbos', ...settings }))]
  const results = await alternate(subjects, measure).finally(postgres.stop)
  console.log('| System | Calls per second |\n| --- | ---: |')
  for (const [index, { run, poolSize, resultPollMs }] of subjects.entries()) {
    const label = run === 'dbos' ? `DBOS with ${poolSize} connections, polling results every ${resultPollMs} ms` : 'Millpond'
    console.log(`| ${label} | ${spread(results.map((round) => round[index]))} |`)
  }
  console.log(`\nMillpond's ratio to the best: ${spread(results.map(([rate, ...peers]) => rate / Math.max(...peers)))}`)
}

if (process.send) {
  const subject = JSON.parse(process.argv[2])
  process.send(await { fanOut, millpond, dbos }[subject.run](subject))
} else {
  const { ONLY } = process.env
  assert.ok(!ONLY || ['fan-out', 'dbos'].includes(ONLY), `ONLY must be fan-out or dbos, not ${ONLY}`)
  if (ONLY !== 'dbos') await compareWithBatch()
  if (ONLY !== 'fan-out') await compareWithDbos()
}
