// Runs the same work on BullMQ and on the SDK, in turns, and prints a Markdown table. ../README.md has the method and
// the variables. BASELINE_BINARY and BASELINE_SDK add another build.

import assert from 'node:assert/strict'
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'

import { binary, repository } from '../../sdk/typescript/test/support/server.mjs'
import { ROWS } from './bullmq/rows.mjs'
import { startBullmq, startCluster, startMillpond } from './bullmq/servers.mjs'
import { median, rounds, spread } from './measure.mjs'

const { BASELINE_BINARY, BASELINE_SDK, ONLY = '', SYSTEMS = '' } = process.env
const SECONDS_EACH = Number(process.env.SECONDS_EACH ?? 1.5)
const SDK = join(repository, 'sdk/typescript/dist')

function select(items, pattern) {
  const selected = items.filter(({ name }) => new RegExp(pattern, 'i').test(name))
  assert.ok(selected.length > 0, `${pattern} matches none of:\n${items.map(({ name }) => name).join('\n')}`)
  return selected
}

/** Starts a system's client process for a row. Two trial runs warm up its JIT compiler and size the measurements. */
async function prepare(system, row, cluster) {
  const load = fork(join(import.meta.dirname, 'bullmq/load.mjs'))
  load.on('exit', (code) => assert.equal(code, 0, `the client of ${system.name} failed`))
  async function run(jobs, seconds = SECONDS_EACH) {
    const { target, pids, stop } = await system.start(cluster)
    load.send({ row, target, pids, jobs, seconds })
    const [result] = await once(load, 'message')
    await stop()
    return result
  }
  let jobs = (200 + 20 * row.width) * SECONDS_EACH
  for (let trial = 0; trial < 2; trial++) jobs = (await run(jobs)).rate * SECONDS_EACH
  return { name: system.name, measure: () => run(jobs, row.seconds), stop: () => load.disconnect() }
}

/** Returns each round's results by system. The order of the systems alternates. A row with its own length runs once. */
async function compare(systems, row, cluster) {
  const subjects = []
  for (const system of systems) subjects.push(await prepare(system, row, cluster))
  async function round(number) {
    const results = {}
    for (const { name, measure } of number % 2 ? subjects.toReversed() : subjects) results[name] = await measure()
    return results
  }
  const [results] = row.seconds ? [[await round(0)]] : await rounds([round])
  for (const subject of subjects) subject.stop()
  return results
}

function figures(results, name, references) {
  const own = results.map((round) => round[name])
  const ratio = (other) => (other === name ? '' : spread(results.map((round) => round[name].rate / round[other].rate)))
  const cpu = (part) => (part in own[0] ? Math.round(median(own.map((result) => result[part]))) : '–')
  const latency = 'p99' in own[0] ? `, p99 ${own[0].p99.toFixed(1)} ms` : ''
  return [spread(own.map(({ rate }) => rate)) + latency, ...references.map(ratio), ['client', 'server', 'database'].map(cpu).join(' / ')]
}

const available = [
  { name: 'BullMQ', start: startBullmq },
  { name: 'Millpond', start: (cluster) => startMillpond(cluster, binary, SDK) }
]
if (BASELINE_BINARY || BASELINE_SDK) {
  available.push({ name: 'Baseline', start: (cluster) => startMillpond(cluster, BASELINE_BINARY ?? binary, BASELINE_SDK ?? SDK) })
}
const [systems, rows] = [select(available, SYSTEMS), select(ROWS, ONLY)]
const references = systems.map(({ name }) => name).filter((name) => name !== 'Millpond')
const columns = ['Jobs/s', ...references.map((name) => `Ratio to ${name}`), 'CPU µs per job: client / server / database']
const print = (...cells) => console.log(`| ${cells.join(' | ')} |`)

// The exit handlers stop the servers and remove their data.
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(1))
print('Work', 'System', ...columns)
print('---', '---', ...columns.map(() => '---:'))
let cluster
for (const row of rows) {
  const results = await compare(systems, row, row.store === 'PostgreSQL' ? (cluster ??= await startCluster()) : undefined)
  for (const { name } of systems) print(row.name, name, ...figures(results, name, references))
}
await cluster?.stop()
