// Fills a server, times the dashboard's pages, and compares throughput with and without five open dashboards.

import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'

import { binary, startServer } from '../../sdk/typescript/test/support/server.mjs'
import { median, rounds, spread } from './measure.mjs'
import { RENDERS, clientOf, each } from './pages.mjs'

const QUEUES = Number(process.env.QUEUES ?? 10_000)
const MESSAGES = Number(process.env.MESSAGES ?? 10_000_000)
const SECONDS_PER_RUN = Number(process.env.SECONDS_PER_RUN ?? 10)
const BATCH_SIZE = 100
const REFRESH_MS = 5_000
/** The first queue holds half of the messages, and the others share the rest. */
const LARGE = 'q0'
/** Each of these queues has a batch of dead letters, and the first has `LARGE_DEAD_BATCHES`. */
const FAILING_QUEUES = 100
const LARGE_DEAD_BATCHES = 1_000

const server = await startServer({ args: ['--max-queues', String(QUEUES + 100)] })

const { post, render, printTimes } = clientOf(server)

async function fill() {
  const event = (id) => ({ id: String(id), source: '/bench', type: 'bench', data: { text: 'x'.repeat(100) } })
  const events = Array.from({ length: BATCH_SIZE }, (_, id) => event(id))
  await each(QUEUES, (n) => post(`queues?queue_id=q${n}`, { spec: { max_deliveries: 1 } }))
  await each(MESSAGES / BATCH_SIZE, (n) => post(`queues/q${n % 2 ? (n >> 1) % QUEUES : 0}:send`, { events }))
  await each(FAILING_QUEUES + LARGE_DEAD_BATCHES, async (n) => {
    const queue = n < FAILING_QUEUES ? `q${n % QUEUES}` : LARGE
    const { messages } = await post(`queues/${queue}:lease`, { max_messages: BATCH_SIZE })
    const error = `Error: order ${n} ${['not found', 'was refused', 'timed out'][n % 3]}${'\n  at handler'.repeat(20)}`
    if (messages.length) await post(`queues/${queue}:nack`, { leases: messages.map((own) => own.lease), error })
  })
  return (await post(`queues/${LARGE}:peek`, { state: 'dead' })).messages[0].message_id
}

function serverCpuMs() {
  const fields = readFileSync(`/proc/${server.pid()}/stat`, 'utf8').split(' ')
  return (Number(fields[13]) + Number(fields[14])) * 10
}

/** Returns lifecycles per second while each of `paths` refreshes as an open page does. */
async function throughput(paths) {
  let isRunning = true
  const viewers = paths.map(async (path, index) => {
    await sleep((index * REFRESH_MS) / paths.length)
    while (isRunning) await Promise.all([render(path), sleep(REFRESH_MS)])
  })
  const size = ['--seconds', String(SECONDS_PER_RUN), '--rounds', '1', '--warm-up', '1']
  const args = ['bench', '--server', server.url, ...size, '--json', 'lifecycle']
  const { stdout } = await promisify(execFile)(binary, args)
  isRunning = false
  await Promise.all(viewers)
  return JSON.parse(stdout).scenarios.lifecycle.messages_per_second.median
}

const message = await fill()
const queue = `/ui/queues/${LARGE}`
const pages = {
  overview: '/',
  queue,
  messages: `${queue}/messages`,
  'failures of a queue': `${queue}/failures`,
  'failures of the environment': '/ui/failures',
  'overview, searched': '/?search=q99',
  'messages, searched in vain': `${queue}/messages?search=nothing`,
  message: `${queue}/messages/${message}`
}
await printTimes(`${QUEUES} queues, ${MESSAGES} messages`, pages)

const open = Object.values(pages).slice(0, 5)
const cpuBefore = serverCpuMs()
for (let count = 0; count < RENDERS; count++) await Promise.all(open.map(render))
const share = (serverCpuMs() - cpuBefore) / RENDERS / REFRESH_MS
console.log(`CPU time of five open pages: ${(share * 100).toFixed(1)}% of a core`)

// The order alternates, so that a drift of the machine favours neither side.
const [first, second] = await rounds([(n) => throughput(n % 2 ? open : []), (n) => throughput(n % 2 ? [] : open)])
const pairs = first.map((rate, n) => (n % 2 ? [second[n], rate] : [rate, second[n]]))
console.log(`lifecycles/s without dashboards: ${spread(pairs.map(([without]) => without))}`)
console.log(`lifecycles/s with five open pages: ${spread(pairs.map(([, watched]) => watched))}`)
console.log(`median ratio: ${median(pairs.map(([without, watched]) => watched / without)).toFixed(3)}`)
await server.stop()
