// Measures jobs with steps and calls on SQLite beside Restate, and prints a Markdown table. Each caller starts a job and
// waits for its result. The callers and the handlers share one process, and both servers flush before they respond.
//
// Restate runs with one partition and with its default number, and each row shows the one with the better median. Each
// ratio is that of two runs in one round. ONLY is a regular expression for the rows. SYSTEMS=Millpond runs
// Millpond alone, once.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { Agent, request } from 'node:http'
import { createServer } from 'node:http2'
import { text } from 'node:stream/consumers'

import { Millpond } from '../../sdk/typescript/dist/index.js'
import { startServer } from '../../sdk/typescript/test/support/server.mjs'
import { median, rounds, spread } from './measure.mjs'
import { requirePeer, startRestate } from './restate-server.mjs'

const CONCURRENCY = 64
const SECONDS_EACH = Number(process.env.SECONDS_EACH ?? 1)
const STEP_RESULT = 'x'.repeat(256)

/** Each handler gets `size` and returns it, except that `child` adds 1. */
const ROWS = [
  { label: 'One caller: a job', handler: 'child', size: 0, callers: 1 },
  { label: 'One caller: 10 steps', handler: 'steps', size: 10, callers: 1 },
  { label: 'One caller: 3 calls', handler: 'calls', size: 3, callers: 1 },
  { label: 'One caller: 90 calls', handler: 'calls', size: 90, callers: 1 },
  { label: 'One caller: 900 calls', handler: 'calls', size: 900, callers: 1 },
  { label: 'One caller: 1,000 children', handler: 'children', size: 1000, callers: 1 },
  { label: "64 callers: a job's result", handler: 'child', size: 0, callers: CONCURRENCY },
  { label: '64 callers: 10 steps', handler: 'steps', size: 10, callers: CONCURRENCY },
  { label: '64 callers: 3 calls', handler: 'calls', size: 3, callers: CONCURRENCY }
].filter(({ label }) => new RegExp(process.env.ONLY ?? '').test(label))

/** These warm up the JIT compiler and the connections, and wait until every partition has a leader. */
const WARM_UPS = [
  { handler: 'steps', size: 10, callers: CONCURRENCY },
  { handler: 'calls', size: 3, callers: CONCURRENCY }
]

const SUBJECTS = [
  { run: 'millpond' },
  { run: 'restate', partitions: 1, label: '1' },
  { run: 'restate', label: 'Default' }
]

const range = (length) => Array.from({ length }, (_, index) => index)

async function stepInTurn(count, step) {
  for (const index of range(count)) await step(`step-${index}`, () => STEP_RESULT)
  return count
}

async function callInTurn(count, call) {
  let result = 0
  for (let calls = 0; calls < count; calls++) result = await call(result)
  return result
}

/** Returns the milliseconds per job. Each caller finishes at least one. */
async function timePerJob(runJob, { handler, size, callers }) {
  const start = performance.now()
  let jobs = 0
  async function repeat() {
    do {
      assert.equal(await runJob(handler, size), handler === 'child' ? size + 1 : size)
      jobs += 1
    } while (performance.now() - start < SECONDS_EACH * 1000)
  }
  await Promise.all(Array.from({ length: callers }, repeat))
  return (performance.now() - start) / jobs
}

async function timeRows(runJob) {
  const times = []
  for (const row of [...WARM_UPS, ...ROWS]) times.push(await timePerJob(runJob, row))
  return times.slice(WARM_UPS.length)
}

async function millpond() {
  const server = await startServer()
  const app = new Millpond({ url: server.url })
  const task = (name, handler) => app.task(name, { concurrency: CONCURRENCY }, handler)
  const child = task('child', (number) => number + 1)
  const tasks = {
    child,
    steps: task('steps', (count, job) => stepInTurn(count, (name, body) => job.step(name, body))),
    calls: task('calls', (count, job) =>
      callInTurn(count, (number) => job.call(`child-${number}`, child.prepare(number)))
    ),
    children: task('children', async (count, job) => {
      const results = await job.callAll(
        'children',
        range(count).map((number) => child.prepare(number))
      )
      return results.length
    })
  }
  try {
    await app.work()
    return await timeRows(async (handler, size) => (await tasks[handler].enqueue(size)).result())
  } finally {
    await app.close()
    await server.stop()
  }
}

function restateEndpoint() {
  const { createEndpointHandler, RestatePromise, service } = requirePeer('@restatedev/restate-sdk')
  const callChild = (context, number) => context.serviceClient(bench).child(number)
  const bench = service({
    name: 'bench',
    handlers: {
      child: async (_, number) => number + 1,
      steps: (context, count) => stepInTurn(count, (name, body) => context.run(name, body)),
      calls: (context, count) => callInTurn(count, (number) => callChild(context, number)),
      async children(context, count) {
        const results = await RestatePromise.all(range(count).map((number) => callChild(context, number)))
        return results.length
      }
    }
  })
  // By default it logs two lines for each invocation.
  return createServer(createEndpointHandler({ services: [bench], logger() {} }))
}

async function restate({ partitions }) {
  const server = await startRestate(partitions)
  const endpoint = restateEndpoint()
  // Restate's own client uses `fetch`, which costs more CPU time.
  const options = {
    method: 'POST',
    agent: new Agent({ keepAlive: true }),
    headers: { 'content-type': 'application/json' }
  }
  async function post(url, body) {
    const [response] = await once(request(url, options).end(JSON.stringify(body)), 'response')
    const content = await text(response)
    assert.ok(response.statusCode < 300, content)
    return JSON.parse(content)
  }
  try {
    await once(endpoint.listen(0, '127.0.0.1'), 'listening')
    await post(`${server.adminUrl}/deployments`, { uri: `http://127.0.0.1:${endpoint.address().port}` })
    return await timeRows((handler, size) => post(`${server.ingressUrl}/bench/${handler}`, size))
  } finally {
    await server.stop()
    endpoint.close()
  }
}

/**
 * Each run has a new process, without the other library's compiled code and AsyncLocalStorage. Its network namespace has
 * only loopback, because Restate asks GitHub for its latest release even with telemetry off.
 */
async function runApart(subject) {
  const isolation = ['--net', '--map-root-user', 'sh', '-c', 'ip link set lo up && exec "$@"', 'sh']
  const command = [process.execPath, import.meta.filename, JSON.stringify(subject)]
  const run = spawn('unshare', [...isolation, ...command], { stdio: ['inherit', 'inherit', 'inherit', 'ipc'] })
  const exited = once(run, 'exit').then(([code]) => assert.equal(code, 0))
  const [[result]] = await Promise.all([once(run, 'message'), exited])
  return result
}

const ratios = (dividends, divisors) => spread(dividends.map((dividend, round) => dividend / divisors[round]))

async function compare() {
  assert.ok(ROWS.length > 0, `ONLY matches no row: ${process.env.ONLY}`)
  const results = await rounds(SUBJECTS.map((subject) => () => runApart(subject)))
  const rows = ROWS.map((row, index) => {
    const [own, ...peers] = SUBJECTS.map(({ label }, subject) => ({
      label,
      times: results[subject].map((round) => round[index])
    }))
    const [best] = peers.toSorted((a, b) => median(a.times) - median(b.times))
    return { ...row, own, best }
  })
  console.log("| Workload | Millpond | Restate | Restate's partitions | Millpond's ratio (higher is better) |")
  console.log('| --- | ---: | ---: | ---: | ---: |')
  for (const { label, callers, own, best } of rows) {
    const figures = [own, best].map(({ times }) => spread(callers === 1 ? times : times.map((ms) => 1000 / ms)))
    const unit = callers === 1 ? 'ms' : 'per second'
    console.log(`| ${label}, ${unit} | ${figures.join(' | ')} | ${best.label} | ${ratios(best.times, own.times)} |`)
  }
  const [short, long] = [90, 900].map((calls) => rows.find(({ size }) => size === calls))
  if (!short || !long) return
  const [own, peer] = ['own', 'best'].map((system) => ratios(long[system].times, short[system].times))
  console.log(`\nThe ratio of 900 calls' time to 90 calls': Millpond ${own}, Restate ${peer}`)
}

if (process.send) {
  const subject = JSON.parse(process.argv[2])
  process.send(await { millpond, restate }[subject.run](subject))
} else if (process.env.SYSTEMS === 'Millpond') {
  const times = await millpond()
  for (const [index, { label }] of ROWS.entries()) console.log(`${label}: ${times[index].toFixed(2)} ms per job`)
} else {
  await compare()
}
