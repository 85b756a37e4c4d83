// BullMQ and the SDK behind one interface, with default options. A queue's `work` resolves when the completions of
// `count` jobs are stored, and leaves its worker for `close` to stop.

import { createRequire } from 'node:module'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'

const data = { text: 'x'.repeat(256 - '{"text":""}'.length) }

export function bullmq({ connection }) {
  const { createPostgresBackend, Queue, Worker } = createRequire(new URL('../../peers/bullmq/', import.meta.url))('bullmq')
  const backend = connection.connectionString ? createPostgresBackend : undefined
  const opened = []
  async function open(name) {
    const queue = new Queue(name, { connection }, backend)
    opened.push(queue)
    await queue.waitUntilReady()
    return {
      send: (id) => queue.add('job', data, id && { deduplication: { id } }),
      sendAll: (length) => queue.addBulk(Array.from({ length }, () => ({ name: 'job', data }))),
      async work({ count, concurrency, progress, onStart }) {
        async function handler(job) {
          onStart()
          if (progress) await job.updateProgress(50)
        }
        const worker = new Worker(name, handler, { connection, concurrency }, backend)
        opened.push(worker)
        await new Promise((resolve, reject) => {
          worker.on('completed', () => --count === 0 && resolve())
          worker.on('failed', (_, error) => reject(error)).on('error', reject)
        })
      }
    }
  }
  return { open, close: () => Promise.all(opened.map((part) => part.close())) }
}

export async function millpond({ sdk, url }) {
  const { Millpond } = await import(pathToFileURL(join(sdk, 'index.js')).href)
  const client = await Millpond.connect({ url })
  async function open(name) {
    const queue = client.jobQueue(name)
    await queue.ensure()
    return {
      send: (dedupKey) => queue.send(data, dedupKey && { dedupKey }),
      sendAll: (length) => queue.sendAll(Array.from({ length }, () => ({ data }))),
      async work({ count, concurrency, progress, onStart }) {
        await new Promise((resolve, reject) => {
          let left = count
          async function handler(_, context) {
            onStart()
            if (progress) context.progress(50)
            if (--left === 0) resolve()
          }
          queue.work(handler, { concurrency, onError: reject }).catch(reject)
        })
        // The last completions are still in flight.
        for (let stored = 0; stored < count; ) stored = (await queue.get()).status.completedCount
      }
    }
  }
  return { open, close: () => client.close() }
}
