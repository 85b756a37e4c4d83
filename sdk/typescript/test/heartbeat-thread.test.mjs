// Heartbeats from a thread, for fetched jobs that have no worker to renew them.

import assert from 'node:assert/strict'
import { execFile, execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { createServer } from 'node:https'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { promisify } from 'node:util'
import { build } from 'esbuild'
import { Millpond } from 'millpond'

import { connect } from '../dist/http/connection.js'
import { HeartbeatThread } from '../dist/worker/heartbeat/thread.js'
import { untilState } from './support/client.mjs'
import { heartbeatObserver, HOUR_MS } from './support/heartbeats.mjs'
import { startServer, temporaryDirectory, uniqueEnvironment } from './support/server.mjs'
import { eventually } from './support/wait.mjs'

const KEY = '0123456789abcdef0123456789abcdef'
const HERE = import.meta.dirname

let server, remote
let queues = 0
before(async () => {
  server = await startServer({ env: { MILLPOND_ADMIN_KEY: KEY, MILLPOND_LOG: 'off,millpond_audit=off' } })
  remote = { url: server.url, apiKey: KEY, environment: uniqueEnvironment() }
})
after(() => server.stop())

/** Returns a connection, its thread, and `fill`, which creates a queue of jobs without retries. */
async function setUp(t, options) {
  const warnings = []
  const connection = await connect({ ...options, onWarning: (message) => warnings.push(message) })
  t.after(() => connection.close())
  await connection.ensureEnvironment()
  const client = Millpond.over(connection)
  async function fill(count, settings) {
    const queue = client.jobQueue(`queue-${++queues}`)
    await queue.create({ heartbeatMs: HOUR_MS, retryLimit: 0, ...settings })
    await queue.sendAll(Array.from({ length: count }, () => ({ data: {} })))
    return queue
  }
  return { connection, thread: HeartbeatThread.of(connection), fill, warnings }
}

/** Shows the thread a short heartbeat, while the lease stays long on the server. */
const quick = (job, heartbeatMs = 1000) => ({ ...job, heartbeatMs })

for (const transport of ['TCP', 'a Unix socket']) {
  test(`only held leases get heartbeats while the event loop is blocked, over ${transport}`, async (t) => {
    const options = transport === 'TCP' ? remote : { dataDir: temporaryDirectory() }
    const { thread, fill } = await setUp(t, options)
    const queue = await fill(2)
    t.mock.timers.enable()
    t.after(await thread.retain())
    t.mock.timers.reset()
    const [kept, released] = (await queue.fetch({ maxJobs: 2 })).map((job) => quick(job))

    const release = thread.keep(queue.name, released)
    release()
    thread.keep(queue.name, kept)
    // The slot now belongs to another lease.
    release()
    // The lease of an earlier attempt does not renew this one.
    thread.keep(queue.name, { ...released, leaseGeneration: `${released.leaseGeneration}0` })
    thread.keep(queue.name, { ...kept, leaseGeneration: `${kept.leaseGeneration}0` })
    execFileSync(...heartbeatObserver(options, queue, [kept], 3))

    assert.deepEqual((await queue.getJob(released.id)).heartbeatTime, released.heartbeatTime)
    assert.deepEqual(await queue.complete(kept), [kept.id])
  })
}

/** Blocks the event loop, with brief gaps, until `work` settles. */
function stallDuring(work) {
  const stall = () => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 150)
    next = setImmediate(stall)
  }
  let next = setImmediate(stall)
  return work.finally(() => clearImmediate(next))
}

test("the thread's heartbeats do not keep a hung attempt past its timeout", async (t) => {
  const { thread, fill } = await setUp(t, remote)
  const queue = await fill(1, { expireInMs: 1000 })
  t.after(await thread.retain())
  const [job] = await queue.fetch()
  thread.keep(queue.name, quick(job))
  await stallDuring(untilState(queue, job.id, 'failed'))
})

test('more leases than one request holds get heartbeats through stalls with brief gaps', async (t) => {
  const { thread, fill } = await setUp(t, remote)
  const queue = await fill(1100)
  t.after(await thread.retain())
  const jobs = (await Promise.all([queue.fetch({ maxJobs: 1000 }), queue.fetch({ maxJobs: 1000 })])).flat()
  for (const job of jobs) thread.keep(queue.name, quick(job, 2000))

  await stallDuring(promisify(execFile)(...heartbeatObserver(remote, queue, jobs)))
  const completed = await Promise.all([queue.complete(jobs.slice(0, 1000)), queue.complete(jobs.slice(1000))])
  assert.equal(completed.flat().length, 1100)
})

test('the thread leaves heartbeats to an event loop that runs', async (t) => {
  const { thread, fill } = await setUp(t, remote)
  const queue = await fill(1, { heartbeatMs: 1000 })
  t.after(await thread.retain())
  const [job] = await queue.fetch()
  thread.keep(queue.name, job)
  assert.equal((await untilState(queue, job.id, 'failed')).attempts[0].outcome, 'lease_expired')
})

test('a thread that ends is restarted with its leases, and the last release stops it', async (t) => {
  const { connection, thread, fill, warnings } = await setUp(t, remote)
  assert.equal(HeartbeatThread.of(connection), thread)
  const queue = await fill(1)
  const [[first], ...releases] = await Promise.all([once(process, 'worker'), thread.retain(), thread.retain()])
  const [kept] = await queue.fetch()
  thread.keep(queue.name, quick(kept))
  releases[0]()
  releases[0]()

  let second
  process.once('worker', (worker) => (second = worker))
  await first.terminate()
  await eventually('the thread restarts', () => second)
  assert.match(warnings.join(), /^the heartbeat thread ended unexpectedly \(exit code 1\) and is restarting$/)
  execFileSync(...heartbeatObserver(remote, queue, [kept], 2))
  assert.deepEqual(await queue.complete(kept), [kept.id])

  releases[1]()
  await once(second, 'exit')
  assert.equal(warnings.length, 1)
})

test('the thread runs from a minified bundle without preloads, and lets the process exit', async (t) => {
  const { fill } = await setUp(t, remote)
  const queue = await fill(1)
  const [job] = await queue.fetch()
  const directory = temporaryDirectory()
  const [outfile, preload] = [join(directory, 'bundle.cjs'), join(directory, 'preload.cjs')]
  writeFileSync(preload, "if (!require('node:worker_threads').isMainThread) throw new Error('preloaded')")
  const contents = `
    import { execFileSync } from 'node:child_process'
    import { connect } from '../dist/http/connection.js'
    import { HeartbeatThread } from '../dist/worker/heartbeat/thread.js'
    connect(${JSON.stringify(remote)}).then(async (connection) => {
      const thread = HeartbeatThread.of(connection)
      await thread.retain()
      thread.keep('${queue.name}', ${JSON.stringify(quick(job))})
      execFileSync(...${JSON.stringify(heartbeatObserver(remote, queue, [job]))})
      console.log('renewed')
    })`
  const bundling = { bundle: true, minify: true, keepNames: true, platform: 'node', logLevel: 'error' }
  await build({ ...bundling, stdin: { contents, resolveDir: HERE }, outfile })

  const env = { ...process.env, NODE_OPTIONS: `--require ${preload}` }
  const output = await promisify(execFile)(process.execPath, ['--require', preload, outfile], { env, timeout: 90_000 })
  assert.deepEqual(output, { stdout: 'renewed\n', stderr: '' })
})

test('the thread trusts NODE_EXTRA_CA_CERTS, keeps a base path, and retries through an outage', async (t) => {
  const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -keyout -'
  const extension = ['-addext', 'subjectAltName=IP:127.0.0.1']
  const pem = execFileSync('openssl', [...request.split(' '), ...extension], { stdio: 'pipe' })
  const authority = join(temporaryDirectory(), 'ca.pem')
  writeFileSync(authority, pem)
  const paths = []
  const mock = createServer({ key: pem, cert: pem }, ({ url, socket }, response) => {
    if (url.endsWith('/healthz')) return response.end()
    if (paths.push(url) === 1) socket.destroy()
    else if (paths.length === 2) response.writeHead(502).end('<html>')
    else if (paths.length === 3) response.writeHead(503).end('{"code":"shutting_down"}')
    // The fourth request gets no response.
  })
  await once(mock.listen(0, '127.0.0.1'), 'listening')
  t.after(() => mock.close().closeAllConnections())
  const script = `
    import { connect } from '../dist/http/connection.js'
    import { HeartbeatThread } from '../dist/worker/heartbeat/thread.js'
    const thread = HeartbeatThread.of(await connect({ url: 'https://127.0.0.1:${mock.address().port}/base' }))
    await thread.retain()
    thread.keep('a/b', { id: crypto.randomUUID(), leaseGeneration: '1', heartbeatMs: 1000 })
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)`
  const env = { ...process.env, NODE_EXTRA_CA_CERTS: authority }
  const child = execFile(process.execPath, ['--input-type=module', '-e', script], { cwd: HERE, env })
  t.after(() => child.kill())
  await eventually('the fifth try', () => paths.length >= 5)
  assert.deepEqual(new Set(paths), new Set(['/base/v1/jobQueues/a%2Fb:touch']))
})

test('databaseSchema is accepted beside url, and refused beside dataDir', async (t) => {
  const { connection } = await setUp(t, { ...remote, databaseSchema: 'queues' })
  assert.equal(connection.databaseSchema, 'queues')
  for (const options of [
    { dataDir: temporaryDirectory(), databaseSchema: 'queues' },
    { ...remote, databaseSchema: 1 }
  ])
    await assert.rejects(connect(options), { code: 'invalid_field', field: 'databaseSchema' })
})
