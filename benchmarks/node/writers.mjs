// Prints the rate of sends to several environments on one PostgreSQL, where a trigger delays each stored job.

import { execFileSync } from 'node:child_process'

import { Millpond } from '../../sdk/typescript/dist/index.js'
import { query, startPostgres } from '../../sdk/typescript/test/support/postgres.mjs'
import { binary, startServer, uniqueEnvironment } from '../../sdk/typescript/test/support/server.mjs'
import { rounds, spread } from './measure.mjs'

const SECONDS_EACH = Number(process.env.SECONDS_EACH ?? 3)
const CALLERS = 8
const DELAY = `
  create function delay() returns trigger language plpgsql as 'begin perform pg_sleep(0.002); return new; end';
  create trigger delay before insert on millpond.delivery for each row execute function delay()`
const ROWS = [
  { environments: 1, writers: 4 },
  { environments: 4, writers: 4 },
  { environments: 16, writers: 4 },
  { environments: 16, writers: 16 }
]

const cluster = await startPostgres({ fsync: 'on' })

async function connect(url) {
  const environment = uniqueEnvironment()
  execFileSync(binary, ['environment', 'create', environment, '--server', url], { stdio: 'pipe' })
  const client = await Millpond.connect({ url, environment })
  await client.jobQueue('q').ensure()
  return client
}

async function sendFor(clients, seconds) {
  const begun = performance.now()
  let sent = 0
  async function call(queue) {
    for (; performance.now() < begun + seconds * 1000; sent++) await queue.send({})
  }
  await Promise.all(clients.flatMap((client) => Array.from({ length: CALLERS }, () => call(client.jobQueue('q')))))
  return (sent * 1000) / (performance.now() - begun)
}

async function measure({ environments, writers }) {
  const databaseUrl = await cluster.createDatabase()
  const server = await startServer({ databaseUrl, args: ['--writers', String(writers)] })
  await query(databaseUrl, DELAY)
  const clients = await Promise.all(Array.from({ length: environments }, () => connect(server.url)))
  await sendFor(clients, 1)
  const rate = await sendFor(clients, SECONDS_EACH)
  await Promise.all(clients.map((client) => client.close()))
  await server.stop()
  return rate
}

const results = await rounds(ROWS.map((row) => () => measure(row)))
console.log('| Environments | `--writers` | Jobs per second | Ratio to one |\n| ---: | ---: | ---: | ---: |')
for (const [index, { environments, writers }] of ROWS.entries()) {
  const ratios = results[index].map((rate, round) => rate / results[0][round])
  console.log(`| ${environments} | ${writers} | ${spread(results[index])} | ${spread(ratios)} |`)
}
await cluster.stop()
