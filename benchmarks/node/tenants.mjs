// Compares a fair queue with one that is not, and a batch with plain jobs, and prints a Markdown table. Each run sends its
// jobs in bulk to a new server on SQLite, and then works them 64 at a time. Linux only.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'

import { Millpond } from '../../sdk/typescript/dist/index.js'
import { startServer } from '../../sdk/typescript/test/support/server.mjs'
import { rounds, spread } from './measure.mjs'

const MEMBERS = Number(process.env.MESSAGES ?? 1_000_000)
const GROUPS = 10_000
const GROUPED = 10 * GROUPS
const STEP = 10_000
const data = { text: 'x'.repeat(256 - '{"text":""}'.length) }

const sendAll = (job) => async (_app, queue, count) => {
  for (let sent = 0; sent < count; sent += STEP) {
    await queue.sendAll(Array.from({ length: Math.min(STEP, count - sent) }, (_, n) => job(sent + n)))
  }
}

/** The final job is one of `count`. */
async function sendBatch(app, _queue, count) {
  function* members() {
    for (let n = 1; n < count; n++) yield { queue: 'bench', data }
  }
  await app.sendBatch(members(), { final: { queue: 'bench' } })
}

async function run(count, { options, send }) {
  const server = await startServer()
  const app = await Millpond.connect({ url: server.url })
  const queue = app.jobQueue('bench')
  await queue.ensure(options)
  const start = performance.now()
  await send(app, queue, count)
  let left = count
  await new Promise((resolve) => queue.work(() => void (--left === 0 && resolve()), { concurrency: 64 }))
  await app.close()
  assert.equal(left, 0)
  const rate = (count * 1000) / (performance.now() - start)
  const megabytes = /VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${server.pid()}/status`, 'utf8'))[1] / 976.5625
  await server.stop()
  return { rate, megabytes }
}

function fairness(groupOf) {
  const send = sendAll((n) => ({ data, group: { id: `tenant-${groupOf(n)}` } }))
  return [GROUPED, { send }, { send, options: { fair: true } }]
}

const comparisons = [
  ['`fair`, groups sending in turn', ...fairness((n) => n % GROUPS)],
  ['`fair`, groups sending at random', ...fairness(() => Math.floor(Math.random() * GROUPS))],
  ['`fair`, one group after another', ...fairness((n) => Math.floor((n * GROUPS) / GROUPED))],
  ['A batch', MEMBERS, { send: sendAll(() => ({ data })) }, { send: sendBatch }]
].filter(([name]) => new RegExp(process.env.ONLY ?? '').test(name))

console.log('| Jobs per second | Without | With | Ratio | Peak MB |\n| --- | ---: | ---: | ---: | ---: |')
for (const [name, count, ...sides] of comparisons) {
  const results = await rounds(sides.map((side) => () => run(count, side)))
  const [plain, own] = results.map((runs) => runs.map(({ rate }) => rate))
  const columns = [plain, own, own.map((rate, round) => rate / plain[round]), results[1].map(({ megabytes }) => megabytes)]
  console.log(`| ${name} | ${columns.map(spread).join(' | ')} |`)
}
