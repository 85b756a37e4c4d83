// Measures Vercel sends on three regions with a PostgreSQL cluster each, and prints a Markdown table.
//
// For the cost of an outage, 32 callers each send to iad1 and to fra1 as fast as they can, while RATE sends a second for sin1
// arrive. In one half of a pair sin1 stores those. In the other its server is stopped, and iad1 defers them, as a load
// balancer's backup would. All regions share this machine, so the ratio includes the CPU time that sin1 no longer uses. The
// last ratio excludes it: its baseline has no sends for sin1. Relocation ends before the next measurement begins.

import assert from 'node:assert/strict'
import { Agent, request } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'

import { freePort, startPostgres } from '../../sdk/typescript/test/support/postgres.mjs'
import { startServer } from '../../sdk/typescript/test/support/server.mjs'
import { eventually } from '../../sdk/typescript/test/support/wait.mjs'
import { rounds, spread } from './measure.mjs'

const RUN_MS = Number(process.env.SECONDS_PER_RUN ?? 3) * 1000
const RATE = Number(process.env.RATE ?? 200)
const MESSAGES = Number(process.env.MESSAGES ?? 10_000)
const CALLERS = 64
const IDS = ['iad1', 'fra1', 'sin1']
const PAYLOAD = 'x'.repeat(256)
const KEY = 'the-key-of-this-benchmark'
const headers = { authorization: `Bearer ${KEY}` }
const agent = new Agent({ keepAlive: true })

const clusters = {}
const addresses = {}
const servers = {}
for (const id of IDS) clusters[id] = await startPostgres({ fsync: 'on' })
for (const id of IDS) addresses[id] = `127.0.0.1:${await freePort()}`
for (const id of IDS) {
  const peers = IDS.filter((peer) => peer !== id)
  const urls = peers.map((peer) => `--peer-region=${peer}=http://${addresses[peer]}`)
  servers[id] = await startServer({
    listen: addresses[id],
    databaseUrl: clusters[id].url,
    args: ['--region', id, '--defer-for', peers.join(), ...urls],
    env: { MILLPOND_ADMIN_KEY: KEY, MILLPOND_REGION_KEY: KEY }
  })
}

/** Returns a function that sends to `region` through the server of `via`, and requires this status. */
const sender = (via, region, status) => async () => {
  const url = `${servers[via].url}/r/${region}/api/v3/topic/bench`
  const response = await new Promise((resolve, reject) => {
    request(url, { method: 'POST', agent, headers }, (body) => body.resume().on('end', () => resolve(body)))
      .on('error', reject)
      .end(PAYLOAD)
  })
  assert.equal(response.statusCode, status)
}
const [direct, forwarded, deferred] = [sender('sin1', 'sin1', 201), sender('iad1', 'sin1', 201), sender('iad1', 'sin1', 202)]

/** Shares the callers between `sends`, and returns their total rate. */
async function rate(sends, { count = Infinity, durationMs = Infinity }) {
  const start = performance.now()
  let sent = 0
  const call = async (_, caller) => {
    while (sent < count && performance.now() - start < durationMs) {
      sent++
      await sends[caller % sends.length]()
    }
  }
  await Promise.all(Array.from({ length: CALLERS }, call))
  return (sent * 1000) / (performance.now() - start)
}

async function pace(send) {
  const sends = []
  for (const start = performance.now(); performance.now() - start < RUN_MS; await sleep(5)) {
    while (sends.length < ((performance.now() - start) * RATE) / 1000) sends.push(send())
  }
  await Promise.all(sends)
}

async function rateOfOthers(sendForThird) {
  const own = [sender('iad1', 'iad1', 201), sender('fra1', 'fra1', 201)]
  return (await Promise.all([rate(own, { durationMs: RUN_MS }), sendForThird && pace(sendForThird)]))[0]
}

/** Waits until iad1's view of sin1 meets the condition. The polls limit the precision to 100 ms. */
function untilThird(what, condition) {
  return eventually(what, async () => {
    const { regions } = await (await fetch(`${servers.iad1.url}/v1/regions`, { headers })).json()
    return condition(regions.find(({ id }) => id === 'sin1'))
  })
}

/** Returns a rate that was measured while sin1 was stopped, and how long the relocation took once it was seen to be up. */
async function duringOutage(measure) {
  await servers.sin1.stop()
  await untilThird('sin1 is down', ({ state }) => state === 'down')
  const measured = await measure()
  await servers.sin1.restart()
  await untilThird('sin1 is up', ({ state }) => state === 'up')
  const start = performance.now()
  await untilThird('the sends are relocated', (region) => Number(region.deferred_count) === 0)
  return { measured, relocationMs: performance.now() - start }
}

/** Every other round runs in reverse, so that growing tables favour neither side. */
async function pair(round) {
  const sides = [
    ['up', () => rateOfOthers(direct)],
    ['down', async () => (await duringOutage(() => rateOfOthers(deferred))).measured],
    ['idle', () => rateOfOthers()]
  ]
  const rates = {}
  for (const [name, measure] of round % 2 ? sides.toReversed() : sides) rates[name] = await measure()
  return rates
}

// Warms up the clients and the servers.
await duringOutage(() => rateOfOthers(deferred))
const [pairs] = await rounds([pair])
const burst = (send) => () => rate([send], { count: MESSAGES })
const [directRates, forwardedRates, outages] = await rounds([burst(direct), burst(forwarded), () => duringOutage(burst(deferred))])

const rows = {
  'Direct sends': directRates,
  'Forwarded sends': forwardedRates,
  'Deferred sends': outages.map(({ measured }) => measured),
  Relocations: outages.map(({ relocationMs }) => (MESSAGES * 1000) / relocationMs),
  [`Two regions' own sends, while the third stores ${RATE} a second`]: pairs.map(({ up }) => up),
  'The same, while it is stopped and those are deferred': pairs.map(({ down }) => down),
  'Ratio of stopped to up': pairs.map(({ up, down }) => down / up),
  'Ratio of stopped to up and idle': pairs.map(({ idle, down }) => down / idle)
}
console.log('| Messages per second | Median (range) |\n| --- | ---: |')
for (const [name, values] of Object.entries(rows)) console.log(`| ${name} | ${spread(values)} |`)
agent.destroy()
await Promise.all(IDS.map((id) => servers[id].stop().then(() => clusters[id].stop())))
