// Fetches that are in flight while a task blocks the event loop.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { describe, test } from 'node:test'
import { promisify } from 'node:util'

import { useClient } from './support/client.mjs'
import { HOUR_MS, untilHeartbeats } from './support/heartbeats.mjs'
import { quickenHeartbeats, startProxy } from './support/proxy.mjs'
import { eventually } from './support/wait.mjs'

/** Works two queues, and prints each job's data. The job `block` blocks until stdin ends. Warnings go to stderr. */
const PROGRAM = `
  import { readFileSync, writeSync } from 'node:fs'
  import { connect } from '../dist/http/connection.js'
  import { taskKind } from '../dist/tasks/kind.js'
  import { Session } from '../dist/worker/session.js'
  import { Worker } from '../dist/worker/worker.js'
  const [url, blocking, other] = process.argv.slice(1)
  const session = new Session(await connect({ url }))
  function handler({ data }) {
    writeSync(1, data + '\\n')
    if (data === 'block') readFileSync(0)
  }
  const work = (queue, concurrency) =>
    Worker.start(session, queue, taskKind(session, handler, { logFailures: true }), { concurrency, batchSize: 1 })
  const workers = [await work(blocking, 2), await work(other, 1)]
  process.once('SIGTERM', () => Promise.all(workers.map((each) => each.stop())).then(() => session.connection.close()))
  writeSync(1, 'working\\n')`

const fixture = useClient()
const sendAll = (queue, names) => queue.sendAll(names.map((data) => ({ data })))

describe('a blocked event loop costs no attempt, repeats no job and warns of nothing', { concurrency: true }, () => {
  for (const [name, hook, holds] of [
    ['with a response unread', 'delay', () => true],
    ['with a response unread that confirms a completion', 'delay', (body) => body.includes('"complete"')],
    ['with a request that arrives late', 'refuse', () => true],
    ['with a request that arrives late and carries a completion', 'refuse', (body) => body.includes('"complete"')]
  ]) {
    test(name, async (t) => {
      const newQueue = () => fixture.newQueue({ heartbeatMs: HOUR_MS, retryLimit: 0 })
      const [blocking, other] = await Promise.all([newQueue(), newQueue()])
      const proxy = await startProxy(t, fixture.server.url)
      proxy.rewrite = quickenHeartbeats
      const args = ['--input-type=module', '-e', PROGRAM, proxy.url, blocking.name, other.name]
      const running = promisify(execFile)(process.execPath, args, { cwd: import.meta.dirname })
      t.after(() => running.child.kill('SIGKILL'))
      let printed = ''
      running.child.stdout.on('data', (text) => (printed += text))
      await eventually('the workers start', () => printed.includes('working'))

      let isHeld = false
      let release
      const released = new Promise((resolve) => (release = resolve))
      proxy[hook] = ({ url, body }) => {
        if (!url.endsWith(`/${other.name}:fetch`) || !holds(body)) return undefined
        isHeld = true
        return released
      }
      const others = await sendAll(other, ['first', 'second'])
      await eventually('a fetch is in flight', () => isHeld)
      // One fetch returns both, and the second must be kept before the first starts.
      const blockers = await sendAll(blocking, ['block', 'sibling'])
      await eventually('the handler blocks', () => printed.includes('block'))

      // These outlast a lease as the worker sees it, and the deadlines of the requests in flight.
      await Promise.all(blockers.map(({ id }) => untilHeartbeats(blocking, id, 4)))
      await eventually('the fetch is abandoned', () => proxy.requests.some(({ verbs }) => verbs.includes('abandon')))
      for (const { id } of others) {
        await eventually('no lease is left to expire', async () => {
          const { state, startTime, heartbeatTime } = await other.getJob(id)
          return state !== 'active' || heartbeatTime > startTime
        })
      }
      release()
      running.child.stdin.end()

      for (const [queue, jobs] of [
        [other, others],
        [blocking, blockers]
      ]) {
        for (const { id } of jobs) {
          const job = await eventually('the job ends', async () => {
            const { state, retryCount } = await queue.getJob(id)
            return ['completed', 'failed'].includes(state) && { state, retryCount }
          })
          assert.deepEqual(job, { state: 'completed', retryCount: 0 })
        }
      }
      running.child.kill()
      const { stdout, stderr } = await running
      assert.deepEqual(stdout.trim().split('\n').sort(), ['block', 'first', 'second', 'sibling', 'working'])
      assert.equal(stderr, '')
    })
  }
})
