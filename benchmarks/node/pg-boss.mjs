// Runs one program on pg-boss and on millpond/pg-boss, in turns on one database, and prints a Markdown table.

import { performance } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import { Reference } from '../../sdk/typescript/test/support/reference.mjs'

import { PgBoss as Ours } from '../../sdk/typescript/dist/pg-boss/index.js'
import { startPostgres } from '../../sdk/typescript/test/support/postgres.mjs'
import { median, rounds, spread } from './measure.mjs'
import { batch, data, rate, sends, works } from './workloads.mjs'

/** Returns the median time from calling `send` to the start of an idle worker's handler. */
async function latency(boss, queue) {
  const times = []
  let started
  await boss.work(queue, async () => started(performance.now()))
  for (let sent = 0; sent < 100; sent++) {
    await sleep(20)
    const handled = new Promise((resolve) => (started = resolve))
    const start = performance.now()
    await boss.send(queue, data)
    times.push((await handled) - start)
  }
  await boss.offWork(queue)
  return median(times)
}

const SCENARIOS = {
  '`send`, one at a time': sends(1),
  '`send`, 20 in flight': sends(20),
  '`fetch` and `complete` 1 job, one at a time': works(1, 1, 5000),
  '`fetch` and `complete` 1 job, 20 in flight': works(20, 1, 15000),
  '`insert` 1,000 jobs': (boss, queue) => rate(1, () => boss.insert(queue, batch(1000)).then(() => 1000)),
  '`fetch` and `complete` 100 jobs': works(1, 100, 20000),
  'Send to an idle worker, p50 in ms': latency
}

const postgres = await startPostgres({ fsync: 'on', synchronous_commit: 'on', full_page_writes: 'on' })
console.log('| Scenario | pg-boss | Millpond | Ratio |\n| --- | ---: | ---: | ---: |')
try {
  for (const [name, scenario] of Object.entries(SCENARIOS)) {
    if (!name.includes(process.env.ONLY ?? '')) continue
    const connectionString = await postgres.createDatabase()
    const run = (PgBoss) => async (round) => {
      const boss = new PgBoss({ connectionString, useListenNotify: true, openTelemetry: { enabled: false } })
      boss.on('error', console.error)
      // Millpond warns about the jobs in pg-boss's tables.
      boss.on('warning', () => {})
      await boss.start()
      await boss.createQueue(`q${round}`, { notify: scenario === latency })
      const result = await scenario(boss, `q${round}`)
      await boss.stop()
      return result
    }
    const [reference, ours] = await rounds([run(Reference), run(Ours)])
    const ratios = ours.map((own, round) => own / reference[round])
    console.log(`| ${name} | ${spread(reference)} | ${spread(ours)} | ${spread(ratios)} |`)
  }
} finally {
  await postgres.stop()
}
