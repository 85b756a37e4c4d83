// Compares forwarded and direct sends, and times takeovers with and without a backlog.

import { execFile } from 'node:child_process'
import { promisify } from 'node:util'

import { startPostgres } from '../../sdk/typescript/test/support/postgres.mjs'
import { binary, startServer } from '../../sdk/typescript/test/support/server.mjs'
import { median, rounds, spread } from './measure.mjs'

const MESSAGES = Number(process.env.MESSAGES ?? 1_000_000)
const SECONDS_PER_RUN = process.env.SECONDS_PER_RUN ?? '5'
const EVENTS = Array.from({ length: 100 }, (_, id) => ({
  id: String(id),
  source: '/bench',
  type: 'bench',
  data: id
}))

const postgres = await startPostgres({ fsync: 'on' })

function post(server, path, body) {
  const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
  return fetch(`${server.url}/v1/${path}`, init).then(
    async (response) => (await response.text(), response.ok)
  )
}

async function sendsPerSecond(server) {
  const size = ['--seconds', SECONDS_PER_RUN, '--rounds', '1', '--warm-up', '1']
  const { stdout } = await promisify(execFile)(binary, [
    'bench',
    '--server',
    server.url,
    ...size,
    '--json',
    'sends'
  ])
  return JSON.parse(stdout).scenarios.sends.messages_per_second.median
}

async function createBacklog(messages) {
  const databaseUrl = await postgres.createDatabase()
  const server = await startServer({ databaseUrl })
  await post(server, 'queues?queue_id=q', {})
  for (let sent = 0; sent < messages; sent += EVENTS.length) {
    if (!(await post(server, 'queues/q:send', { events: EVENTS }))) throw new Error('a send failed')
  }
  await server.stop()
  return databaseUrl
}

async function isOwner(server) {
  const { servers, owner_id } = await (await fetch(`${server.url}/v1/servers`)).json()
  return servers.some(({ url, server_id }) => url === server.url && server_id === owner_id)
}

/** Starts two servers, and returns the owner of the default environment first. */
async function startPair(databaseUrl) {
  const servers = [await startServer({ databaseUrl }), await startServer({ databaseUrl })]
  while (!(await post(servers[1], 'queues/q:lease', {})));
  return (await isOwner(servers[1])) ? servers.toReversed() : servers
}

/**
 * Returns the milliseconds from the signal until the other server has served a lease request as the owner. SIGSTOP
 * stands for the loss of a machine, since a server notices at once when a process on its own machine exits.
 */
async function takeover(databaseUrl, signal) {
  const [owner, other] = await startPair(databaseUrl)
  const began = performance.now()
  process.kill(owner.pid(), signal)
  while (!(await isOwner(other)) || !(await post(other, 'queues/q:lease', {})));
  const took = performance.now() - began
  await Promise.all([owner.stop('SIGKILL'), other.stop()])
  return took
}

const servers = await startPair(await createBacklog(0))
const [direct, forwarded] = await rounds(servers.map((server) => () => sendsPerSecond(server)))
console.log(`sends/s, direct: ${spread(direct)}; forwarded: ${spread(forwarded)}`)
console.log(`median ratio: ${median(forwarded.map((rate, round) => rate / direct[round])).toFixed(2)}`)
for (const server of servers.toReversed()) await server.stop()

const backlogs = [await createBacklog(0), await createBacklog(MESSAGES)]
for (const signal of ['SIGTERM', 'SIGSTOP']) {
  const [empty, full] = await rounds(backlogs.map((url) => () => takeover(url, signal)))
  console.log(
    `takeover after ${signal} in ms, empty: ${spread(empty)}; ${MESSAGES} messages: ${spread(full)}`
  )
}
await postgres.stop()
