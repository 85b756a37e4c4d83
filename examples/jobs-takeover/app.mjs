// One instance of an application. It is ordinary pg-boss code, apart from the import.

import { setTimeout as sleep } from 'node:timers/promises'
import { PgBoss } from 'millpond/pg-boss'

const store = process.env.STORE
const boss = new PgBoss(/^postgres(ql)?:/.test(store) ? store : { dataDir: store })
boss.on('error', console.error)
await boss.start()

// A job of a killed process is retried when it expires.
await boss.createQueue('invoices', { expireInSeconds: 2, retryLimit: 100 })

await boss.work('invoices', { localConcurrency: 4 }, async ([job]) => {
  await sleep(20)
  process.send({ worked: job.data.invoice })
})

// demo.mjs tells the instance what to send and when to stop.
process.on('message', async ({ invoices }) => {
  for (const invoice of invoices) {
    await boss.send('invoices', { invoice })
    await sleep(10)
  }
})
process.on('disconnect', () => boss.stop())
process.send({ ready: true })
