// Three servers on one PostgreSQL schema, behind a load balancer.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import { after, before, test } from 'node:test'
import { Millpond } from 'millpond'

import { collect } from './support/client.mjs'
import { startMock } from './support/mock.mjs'
import { startPostgres } from './support/postgres.mjs'
import { startServer } from './support/server.mjs'
import { eventually } from './support/wait.mjs'

const KEY = '0123456789abcdef0123456789abcdef'

let postgres
before(async () => (postgres = await startPostgres()))
after(() => postgres.stop())

async function call(url, path, body, key = KEY, method = body ? 'POST' : 'GET') {
  const headers = { authorization: `Bearer ${key}`, 'content-type': 'application/json' }
  const response = await fetch(`${url}/${path}`, { method, headers, body: body && JSON.stringify(body) })
  const text = await response.text()
  assert.ok(response.ok, `${path}: ${response.status} ${text}`)
  return text && JSON.parse(text)
}

/** Starts three servers and a round-robin balancer, and connects to one environment of each server through it. */
async function startGroup(t) {
  const options = {
    databaseUrl: await postgres.createDatabase(),
    env: { MILLPOND_ADMIN_KEY: KEY, MILLPOND_LOG: 'off,millpond_audit=off' }
  }
  const servers = [await startServer(options), await startServer(options), await startServer(options)]
  let turn = 0
  const balancer = createServer((socket) => {
    const upstream = connect(new URL(servers[turn++ % 3].url).port, '127.0.0.1')
    socket.on('error', () => upstream.destroy()).pipe(upstream)
    upstream.on('error', () => socket.destroy()).pipe(socket)
  })
  await once(balancer.listen(0, '127.0.0.1'), 'listening')
  const url = `http://127.0.0.1:${balancer.address().port}`
  const settle = async (running = servers) => {
    for (const server of running) {
      await eventually('the servers agree', async () => {
        const listed = (await call(server.url, 'v1/servers')).servers
        return listed.length === running.length && listed.every(({ state }) => state === 'active')
      })
    }
  }
  await settle()
  const environments = new Map()
  for (let number = 0; environments.size < 3; number++) {
    const environment = `orgs/o/projects/p/envs/e${number}`
    environments.set((await call(url, `v1/servers?environment=${environment}`)).owner_id, environment)
    environments.delete(undefined)
  }
  const clients = []
  for (const environment of environments.values()) {
    clients.push(await Millpond.connect({ url, apiKey: KEY, environment }))
    await clients.at(-1).ensureEnvironment()
  }
  t.after(async () => {
    await Promise.all(clients.map((client) => client.close({ timeoutMs: 0 })))
    await Promise.all(servers.map((server) => server.stop('SIGKILL')))
    balancer.close()
  })
  return { servers, clients, environments: [...environments.values()], settle }
}

async function createQueues(clients) {
  const queues = clients.map((client) => client.jobQueue('work'))
  await Promise.all(queues.map((queue) => queue.create({ retryLimit: 100, retryDelayMs: 0, expireInMs: 3000 })))
  return queues
}

test('callers see no error during a rolling restart, and every job is stored once and completes', async (t) => {
  const { servers, clients, settle } = await startGroup(t)
  const queues = await createQueues(clients)
  const sent = queues.map(() => 0)
  let isRunning = true
  const senders = queues.map(async (queue, index) => {
    await queue.work(() => 'done', { concurrency: 4 })
    for (; isRunning; sent[index]++) await queue.send(sent[index])
  })
  const restart = async () => {
    for (const server of servers) {
      await server.restart()
      await settle()
      const before = [...sent]
      await eventually('sends continue', () => sent.every((count, index) => count > before[index] + 20))
    }
  }
  await Promise.all([...senders, restart().finally(() => (isRunning = false))])
  for (const [index, queue] of queues.entries()) {
    await eventually('all jobs complete', async () => (await queue.get()).status.completedCount >= sent[index])
    assert.equal((await queue.get()).status.totalCount, sent[index])
  }
})

test('no schedule fires twice while servers are killed, frozen and stopped in turn', async (t) => {
  const { servers, clients, settle } = await startGroup(t)
  const queues = await createQueues(clients)
  for (const queue of queues) {
    const now = new Date()
    const daily = `${now.getUTCSeconds()} ${now.getUTCMinutes()} ${now.getUTCHours()} * * *`
    await queue.schedule('* * * * * *', { key: 'second', job: { data: 'second' } })
    await queue.schedule(daily, { key: 'day', job: { data: 'day' }, lookBackMs: 60_000 })
  }
  const fired = () => Promise.all(queues.map(async (queue) => (await queue.get()).status.totalCount))
  const fireAgain = async () => {
    const before = await fired()
    await eventually('each schedule fires', async () => (await fired()).every((count, at) => count > before[at]))
  }
  for (const [index, signal] of ['SIGKILL', 'SIGSTOP', 'SIGTERM'].entries()) {
    const server = servers[index]
    await fireAgain()
    if (signal === 'SIGSTOP') process.kill(server.pid(), signal)
    else await server.stop(signal)
    await settle(servers.filter((other) => other !== server))
    if (signal === 'SIGSTOP') process.kill(server.pid(), 'SIGCONT')
    else await server.restart()
    await settle()
  }
  await fireAgain()
  for (const queue of queues) {
    const jobs = await collect(queue.findJobs())
    const [day, second] = ['day', 'second'].map((key) => jobs.filter((job) => job.data === key))
    assert.equal(day.length, 1)
    const seconds = second.map((job) => Math.floor(job.createTime / 1000))
    assert.equal(new Set(seconds).size, seconds.length, `${seconds}`)
  }
})

test('only the owner pushes, and its token settles through any server, also after a handover', async (t) => {
  const { servers, environments, settle } = await startGroup(t)
  const { url: target, requests } = await startMock(t, () => ({}))
  const [entry, leaving] = servers
  const send = (environment, id) =>
    call(entry.url, `v1/${environment}/topics/t:send`, {
      events: [{ id, source: '/test', type: 't', data: 1 }]
    })
  for (const environment of environments) {
    await call(entry.url, `v1/${environment}/topics?topic_id=t`, {})
    await call(entry.url, `v1/${environment}/triggers?trigger_id=trg`, { topic: 't', group: 'g', target })
  }
  const ack = ({ headers }) => {
    const path = `api/v3/topic/t/consumer/g/lease/${encodeURIComponent(headers['ce-vqsreceipthandle'])}`
    return call(entry.url, path, undefined, headers['x-vercel-oidc-token'], 'DELETE')
  }
  for (const change of [() => leaving.stop(), () => leaving.restart()]) {
    const before = requests.length
    await Promise.all(environments.map((environment) => send(environment, `${before}`)))
    await eventually('each message is pushed', () => requests.length >= before + 3)
    const isRestart = before > 0
    await change()
    await settle(servers.filter((server) => isRestart || server !== leaving))
    await Promise.all(requests.slice(before).map(ack))
  }
  await Promise.all(environments.map((environment) => send(environment, 'last')))
  await eventually('pushes continue', () => requests.length >= 9)
  assert.equal(new Set(requests.map(({ headers }) => headers['ce-vqsmessageid'])).size, 9)
  assert.equal(requests.length, 9)
})
