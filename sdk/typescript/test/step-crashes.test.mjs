// Steps whose worker or server is killed.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'

import { useClient } from './support/client.mjs'

const fixture = useClient()

test('a job of five steps finishes although its worker is killed after each and the server once', async (t) => {
  const { server, millpond } = fixture
  const startWorker = () => {
    const program = join(import.meta.dirname, 'support/step-worker.mjs')
    const child = spawn(process.execPath, [program, server.url], { stdio: ['ignore', 'pipe', 'inherit'] })
    t.after(() => child.kill('SIGKILL'))
    return { child, ran: text(child.stdout) }
  }
  const handle = await millpond
    .task('five', { heartbeatMs: 1000, retryLimit: 50, retryBackoff: false, retryDelayMs: 0 })
    .enqueue()
  const pids = []
  for (const name of ['a', 'b', 'c', 'd', 'e']) {
    const { child, ran } = startWorker()
    // A stalled machine can lose the lease before the step is stored, and only then does it run again.
    assert.deepEqual(new Set(await ran), new Set(name))
    pids.push(child.pid)
    if (name === 'c') await server.stop('SIGKILL').then(() => server.restart())
    assert.deepEqual(
      (await handle.steps()).map(({ result }) => result),
      pids
    )
  }
  const last = startWorker()
  assert.deepEqual(await handle.result(), pids)
  last.child.kill('SIGKILL')
  assert.equal(await last.ran, '')
})
