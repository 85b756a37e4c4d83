// One BullMQ program, and its port by docs/guides/switch-from-bullmq.md, behind one interface. Both take the options of
// the BullMQ queue: `names`, `attempts`, `removeOnComplete` and `removeOnFail`.

import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join, resolve } from 'node:path'
import { transformSync } from 'esbuild'
import { Millpond } from 'millpond'

const repository = resolve(import.meta.dirname, '../../../../..')
const { Queue, Worker } = createRequire(join(repository, 'benchmarks/peers/bullmq/'))('bullmq')

const guide = readFileSync(join(repository, 'docs/guides/switch-from-bullmq.md'), 'utf8')
const { code } = transformSync(/^function uuidOf.*?^}/ms.exec(guide)[0], { loader: 'ts' })
const uuidOf = new Function('createHash', `${code}; return uuidOf`)(createHash)

const UNFINISHED = ['created', 'retry', 'active']
const HOUR_MS = 3_600_000

export function bullmq({ connection }, queueName, { attempts = 1, removeOnComplete, removeOnFail }) {
  const queue = new Queue(queueName, { connection, defaultJobOptions: { attempts, removeOnComplete, removeOnFail } })
  let worker
  return {
    add: (name, data, jobId) => queue.add(name, data, { jobId }),
    getData: async (name, jobId) => (await queue.getJob(jobId))?.data,
    async work(handler, onActive = () => {}) {
      // The interval only says how often the worker looks for expired locks.
      worker = new Worker(queueName, (job) => handler(job.data), { connection, stalledInterval: 1000 })
      await worker.on('active', onActive).waitUntilReady()
    },
    isIdle: async () => (await queue.getJobCountByTypes('waiting', 'delayed', 'active')) === 0,
    countFailed: () => queue.getFailedCount(),
    close: () => Promise.all([worker?.close(), queue.close()])
  }
}

/** `changes` departs from the guide, to show that a mapping is needed. */
export function millpond({ url }, queueName, { names = ['job'], attempts = 1, changes, ...removal }) {
  const app = new Millpond({ url })
  const { byKey = removal.removeOnComplete, ...taskChanges } = changes ?? {}
  const options = {
    retryLimit: attempts - 1,
    rerunLost: true,
    concurrency: 1,
    deleteAfterMs: removal.removeOnComplete ? HOUR_MS : 0,
    deleteFailedAfterMs: removal.removeOnFail ? HOUR_MS : 0,
    limit: names.length > 1 ? app.limit(queueName, { concurrency: 1 }) : undefined,
    logFailures: false,
    ...taskChanges
  }
  let handle
  const tasks = new Map(names.map((name) => [name, app.task(`${queueName}-${name}`, options, (data) => handle(data))]))
  const find = async (task, filter) => (await task.queue.findJobs(filter).next()).value
  async function count(states) {
    const found = []
    for (const task of tasks.values()) for await (const job of task.queue.findJobs({ states })) found.push(job)
    return found.length
  }
  return {
    async add(name, data, jobId) {
      const task = tasks.get(name)
      if (jobId === undefined) return task.enqueue(data)
      if (byKey) {
        if (!removal.removeOnFail && (await find(task, { dedupKey: jobId, states: ['failed'] }))) return
        return task.enqueue(data, { dedupKey: jobId })
      }
      const id = uuidOf(jobId)
      if (removal.removeOnFail && (await find(task, { ids: [id], states: ['failed'] })))
        await task.queue.deleteJobs([id])
      return task.enqueue(data, { id })
    },
    async getData(name, jobId) {
      const task = tasks.get(name)
      return (await (byKey ? find(task, { dedupKey: jobId, order: 'newest' }) : task.job(uuidOf(jobId)).get()))?.data
    },
    async work(handler, onActive = () => {}) {
      handle = handler
      for (const task of tasks.values()) task.on('started', onActive)
      await app.work({ handleSignals: false })
    },
    isIdle: async () => (await count(UNFINISHED)) === 0,
    countFailed: () => count(['failed']),
    /** A search needs its queue to exist. */
    async create() {
      await (await app.work({ handleSignals: false })).stop()
    },
    close: () => app.close()
  }
}
