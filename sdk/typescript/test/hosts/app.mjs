// One instance of an application that sends and works jobs until SIGTERM. SIGUSR2 ends only its sends. It prints each
// event as a line of JSON.

import { once } from 'node:events'
import { writeSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { Millpond } from 'millpond'
import { PgBoss } from 'millpond/pg-boss'

const { database, daily, expireInSeconds } = JSON.parse(process.argv[2])
const RETRIED = { retryLimit: 100, retryDelay: 0, expireInSeconds }
const QUEUES = {
  plain: RETRIED,
  transactional: RETRIED,
  singleton: { ...RETRIED, policy: 'singleton' },
  exclusive: { policy: 'exclusive' },
  daily: {}
}

/** The write is synchronous, so that a kill loses no event that came before it. */
const report = (event, detail) => writeSync(1, `${JSON.stringify([event, detail])}\n`)

const boss = new PgBoss({ connectionString: database, max: 4 })
for (const event of ['error', 'warning']) boss.on(event, ({ message }) => report('problem', message))
await boss.start()
const millpond = await Millpond.connect({ database, onWarning: (message) => report('problem', message) })

await Promise.all([
  ...Object.entries(QUEUES).map(([name, options]) => boss.createQueue(name, options)),
  ...['seconds', 'published', 'flow'].map((name) => millpond.jobQueue(name).ensure({}))
])
await Promise.all([
  // Every host that starts sets it again, and it is due for any that starts within a minute of the first.
  boss.schedule('daily', daily),
  millpond.jobQueue('seconds').schedule('* * * * * *'),
  millpond.jobQueue('published').subscribe('event')
])

const started = async ([job]) => void report('started', job.id)
// One host cannot keep up with these handlers, so that all get jobs, and a fault finds some of them running.
await boss.work('plain', { localConcurrency: 2 }, (jobs) => started(jobs).then(() => sleep(120)))
await boss.work('singleton', { localConcurrency: 2 }, (jobs) => sleep(5).then(() => started(jobs)))
await boss.work('transactional', { transactional: true, localConcurrency: 2 }, async (jobs, db) => {
  await db.executeSql('insert into worked values ($1)', [jobs[0].id])
  await started(jobs)
})

async function sendInTransaction(end) {
  const transaction = await boss.getDb().beginTransaction()
  try {
    const id = await boss.send('transactional', {}, { db: transaction.db })
    await transaction.db.executeSql('insert into sent values ($1)', [id])
    await transaction[end]()
    return end === 'commit' ? id : null
  } finally {
    await transaction.rollback()
  }
}

/** Each returns the ID of the job that it stored, if any. */
const CALLS = {
  plain: () => boss.send('plain'),
  transactional: (turn) => sendInTransaction(turn % 4 === 3 ? 'rollback' : 'commit'),
  singleton: (turn) => boss.send('singleton', {}, { singletonKey: `key-${turn % 8}` }),
  // All hosts compete for the same keys, and no worker frees them.
  exclusive: () => boss.send('exclusive', {}, { singletonKey: `key-${Math.floor(Date.now() / 200)}` }),
  published: async () => (await millpond.publish('event'))[0].id,
  // This call cannot be repeated, so it fails unless a server that stops finishes or refuses it.
  flow: async () => (await millpond.flow([{ ref: 'only', queue: 'flow' }])).only
}

let isSending = true
for (const signal of ['SIGTERM', 'SIGUSR2']) process.once(signal, () => (isSending = false))
const terminated = once(process, 'SIGTERM')
report('ready')
await Promise.all(
  Object.entries(CALLS).map(async ([queue, call]) => {
    for (let turn = 0; isSending; turn++) {
      await call(turn).then(
        (id) => id && report('sent', { queue, id }),
        ({ message, effect }) => report('failed', { queue, message, effect })
      )
      await sleep(100)
    }
  })
)
report('idle')
await terminated
await Promise.all([boss.stop(), millpond.close()])
