// Prints the server's peak memory while a job queue on SQLite grows, and while a worker starts on it. Then prints the time
// from a restart after a kill to the first response.

import { readFileSync } from 'node:fs'

import { Millpond } from '../../sdk/typescript/dist/index.js'
import { startServer } from '../../sdk/typescript/test/support/server.mjs'
import { spread } from './measure.mjs'
import { batch } from './workloads.mjs'

const TOTAL = Number(process.env.MESSAGES ?? 10_000_000)
const STEP = 10_000

const server = await startServer()
const client = await Millpond.connect({ url: server.url })

function report(state) {
  const peak = /VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${server.pid()}/status`, 'utf8'))[1]
  console.log(`| ${state} | ${Math.round((peak * 1024) / 1e6)} |`)
}

try {
  const queue = client.jobQueue('backlog')
  await queue.ensure()
  console.log('| Jobs | Peak memory, MB |\n| --- | ---: |')
  for (let sent = 0, tenth = 1; tenth <= 10; tenth++) {
    for (; sent < (TOTAL * tenth) / 10; sent += STEP) await queue.sendAll(batch(STEP))
    report(`${sent} waiting`)
  }
  const worked = Math.min(TOTAL, 500_000)
  let left = worked
  const worker = await new Promise((resolve) => {
    const started = queue.workBatches((jobs) => void ((left -= jobs.length) <= 0 && resolve(started)), { batchSize: 500 })
  })
  report(`${worked} of them worked`)
  await worker.stop()

  const recoveries = []
  for (let kill = 1; kill <= 10; kill++) {
    // Small commits, so that the kills find the redo log at different sizes.
    for (let commit = 0; commit < kill * 4; commit++) await queue.sendAll(batch(100))
    await server.stop('SIGKILL')
    const begun = performance.now()
    await server.restart()
    await queue.get()
    recoveries.push(performance.now() - begun)
  }
  console.log(`\nRecovery, ms: ${spread(recoveries)}`)
} finally {
  await client.close()
  await server.stop()
}
