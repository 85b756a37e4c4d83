// Native, pg-boss and pool workers behind HAProxy, while PostgreSQL restarts, servers are killed, and workers are frozen
// and redeployed. No job has a retry, so any lost attempt shows as a failure.
//
// Usage: node test/soak/outages.mjs [SECONDS], by default 600.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Millpond } from 'millpond'
import { Queue, Workpool } from 'millpond/workpool'

import { collect } from '../support/client.mjs'
import { freePort, startPostgres } from '../support/postgres.mjs'
import { startServer, temporaryDirectory } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'

const SECONDS = Number(process.argv[2] ?? 600)
const KEY = '0123456789abcdef0123456789abcdef'
const KINDS = ['native', 'adapter', 'pool']
const HEARTBEAT_MS = 10_000
/** Outages and freezes outlast a heartbeat. */
const FAULT_MS = 12_000
/** How long after a freeze a fetch that was already on its way may arrive. */
const FETCH_IN_FLIGHT_MS = 4000
const SEND_INTERVAL_MS = 100
const DEADLINE_MS = 300_000

assert.ok(SECONDS > 0, `the duration is ${process.argv[2]}, expected a number of seconds`)

const pick = (items) => items[Math.floor(Math.random() * items.length)]

/** The `defaults` are those of Debian's haproxy.cfg, without its log and error pages. */
async function startHaproxy(t, servers) {
  const [port, file] = [await freePort(), join(temporaryDirectory(), 'haproxy.cfg')]
  const backends = servers.map(({ url }, index) => `  server s${index} ${new URL(url).host} check`)
  const defaults = ['  mode http', '  timeout connect 5000', '  timeout client 50000', '  timeout server 50000']
  const lines = ['defaults', ...defaults, 'listen millpond', `  bind 127.0.0.1:${port}`, ...backends]
  writeFileSync(file, `${lines.join('\n')}\n`)
  const program = existsSync('/usr/sbin/haproxy') ? '/usr/sbin/haproxy' : 'haproxy'
  const child = spawn(program, ['-db', '-q', '-f', file], { stdio: 'inherit' })
  await once(child, 'spawn')
  t.after(() => child.kill('SIGKILL'))
  const url = `http://127.0.0.1:${port}`
  await eventually('HAProxy forwards', () =>
    fetch(`${url}/healthz`).then(
      (response) => response.ok,
      () => false
    )
  )
  return url
}

/** The worker processes, and what they have printed. */
class Fleet {
  /** How often the handler started, by job number. */
  starts = new Map()
  reports = []
  freezes = []
  redeploys = 0
  #options
  #idle = []
  #children = new Set()

  constructor(t, options) {
    this.#options = options
    t.after(() => this.#children.forEach((child) => child.kill('SIGKILL')))
  }

  async add(kind) {
    const args = [join(import.meta.dirname, 'outages-worker.mjs'), kind, JSON.stringify(this.#options)]
    const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] })
    this.#children.add(child)
    const closed = once(child, 'close')
    await new Promise((resolve, reject) => {
      closed.then(() => reject(new Error(`a ${kind} worker exited before it was ready`)))
      createInterface(child.stdout).on('line', (line) => {
        const [event, detail] = JSON.parse(line)
        if (event === 'ready') resolve()
        else if (event === 'start') this.starts.set(detail, (this.starts.get(detail) ?? 0) + 1)
        else this.reports.push({ pid: child.pid, message: detail })
      })
    })
    this.#idle.push({ kind, child, closed })
  }

  async redeploy() {
    const worker = this.#idle.shift()
    await Promise.all([this.#stop(worker), this.add(worker.kind)])
    this.redeploys += 1
  }

  async freeze() {
    const worker = pick(this.#idle)
    this.#idle.splice(this.#idle.indexOf(worker), 1)
    worker.child.kill('SIGSTOP')
    this.freezes.push({ pid: worker.child.pid, at: Date.now() })
    await sleep(FAULT_MS)
    worker.child.kill('SIGCONT')
    this.#idle.push(worker)
  }

  /** Returns whether a failed attempt was running when its worker was frozen. */
  explains({ worker, startTime, endTime }) {
    return this.freezes.some(
      ({ pid, at }) => worker?.endsWith(`:${pid}`) && startTime <= at + FETCH_IN_FLIGHT_MS && endTime >= at
    )
  }

  stopAll() {
    return Promise.all(this.#idle.splice(0).map((worker) => this.#stop(worker)))
  }

  async #stop({ kind, child, closed }) {
    child.kill('SIGTERM')
    assert.deepEqual(await closed, [0, null], `a ${kind} worker did not stop by itself`)
    this.#children.delete(child)
  }
}

/** Creates the queues, and returns a function that sends one job to each and returns their records. */
async function createQueues(millpond, workpool) {
  const pool = new Queue('pool', { sweepMs: HEARTBEAT_MS, maxParallelism: 64 })
  await pool.resume(workpool.ctx)
  for (const name of ['native', 'adapter'])
    await millpond.jobQueue(name).create({ retryLimit: 0, heartbeatMs: HEARTBEAT_MS })
  let count = 0
  async function send(queue) {
    // Some handlers outlast a heartbeat, so that jobs are running through every fault.
    const data = { number: count++, durationMs: Math.random() < 0.05 ? 15_000 : Math.random() * 500 }
    const id =
      queue === 'pool'
        ? await pool.enqueueAction(workpool.ctx, 'handle', data)
        : (await millpond.jobQueue(queue).send(data)).id
    return { queue, id, number: data.number }
  }
  return () => Promise.all(KINDS.map(send))
}

/** Returns the jobs that did not complete exactly once, and how many failed with a frozen worker. */
async function audit(millpond, fleet, sent) {
  const states = new Map()
  for (const name of KINDS) {
    const queue = millpond.jobQueue(name)
    const isDrained = async () => {
      const { queuedCount, activeCount } = (await queue.get()).status
      return queuedCount + activeCount === 0
    }
    await eventually(`${name} is drained`, isDrained, DEADLINE_MS)
    for (const job of await collect(queue.findJobs({ pageSize: 1000 }))) states.set(job.id, job.state)
  }
  await fleet.stopAll()
  const wrong = []
  let frozen = 0
  for (const { queue, id, number } of sent) {
    const [state, starts] = [states.get(id), fleet.starts.get(number) ?? 0]
    if (state === 'completed' && starts === 1) continue
    const attempts = (await millpond.jobQueue(queue).getJob(id))?.attempts ?? []
    if (state === 'failed' && starts <= 1 && attempts.length === 1 && fleet.explains(attempts[0])) frozen += 1
    else wrong.push({ queue, id, state, starts, attempts })
  }
  return { wrong, frozen, stored: states.size }
}

test('every job of a worker that stayed healthy completes exactly once', async (t) => {
  const postgres = await startPostgres()
  const settings = {
    databaseUrl: postgres.url,
    env: { MILLPOND_ADMIN_KEY: KEY, MILLPOND_LOG: 'off,millpond_audit=off' }
  }
  const servers = [await startServer(settings), await startServer(settings), await startServer(settings)]
  t.after(() => Promise.all(servers.map((server) => server.stop('SIGKILL'))).then(postgres.stop))
  const environment = 'orgs/soak/projects/soak/envs/outages'
  const options = {
    url: await startHaproxy(t, servers),
    apiKey: KEY,
    environment,
    requestTimeoutMs: DEADLINE_MS
  }
  const [workpool, millpond] = [await Workpool.connect(options), await Millpond.connect(options)]
  t.after(() => Promise.all([workpool.stop({ graceMs: 0 }), millpond.close({ timeoutMs: 0 })]))
  const sendToEach = await createQueues(millpond, workpool)
  const fleet = new Fleet(t, options)
  for (const kind of [...KINDS, ...KINDS]) await fleet.add(kind)

  const sent = []
  const counts = { restarts: 0, kills: 0 }
  async function restartPostgres() {
    await postgres.restart(counts.restarts++ % 2 ? 'SIGQUIT' : 'SIGINT', FAULT_MS)
  }
  /** Only one of the servers owns the environment, so each is killed in turn. */
  async function killServer() {
    const server = servers[counts.kills++ % servers.length]
    await server.stop('SIGKILL')
    await sleep(Math.random() * FAULT_MS)
    await server.restart()
  }
  const faults = [restartPostgres, killServer, killServer, killServer]
  const end = performance.now() + SECONDS * 1000
  async function repeat(pauseMs, step) {
    for (let round = 0; await sleep(pauseMs, true), performance.now() < end; round++) await step(round)
  }
  await Promise.all([
    repeat(SEND_INTERVAL_MS, async () => sent.push(...(await sendToEach()))),
    repeat(3000, async (round) => {
      await faults[round % faults.length]()
      const before = sent.length
      await eventually('sends succeed', () => sent.length > before + 30 || performance.now() > end, DEADLINE_MS)
    }),
    repeat(4000, () => fleet.redeploy()),
    repeat(10_000, () => fleet.freeze())
  ])

  const { wrong, frozen, stored } = await audit(millpond, fleet, sent)
  const isHealthy = ({ pid }) => !fleet.freezes.some((freeze) => freeze.pid === pid)
  const losses = fleet.reports.filter((report) => isHealthy(report) && /lost the lease/.test(report.message))
  console.log(
    `soak: ${SECONDS} s behind HAProxy, ${counts.restarts} PostgreSQL restarts, ${counts.kills} server kills, ` +
      `${fleet.freezes.length} worker freezes, ${fleet.redeploys} redeploys`
  )
  console.log(
    `soak: ${sent.length} jobs, ${frozen} failed with a frozen worker, ${wrong.length} others not completed exactly once`
  )
  assert.deepEqual({ wrong, losses, stored }, { wrong: [], losses: [], stored: sent.length })
})
