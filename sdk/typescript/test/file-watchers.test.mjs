// A worker under the development tools that restart it when a file changes.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'

import { useClient } from './support/client.mjs'
import { temporaryDirectory } from './support/server.mjs'
import { eventually } from './support/wait.mjs'

const fixture = useClient()
const TSX = join(import.meta.dirname, '../node_modules/.bin/tsx')

/** The handler delivers the signal itself, so that its timer always fires after that of a stop without a wait. */
const workerOf = (name, signal, work) => `
  import { setTimeout as sleep } from 'node:timers/promises'
  import { Millpond } from '${import.meta.resolve('millpond')}'
  const app = new Millpond({ url: '${fixture.server.url}' })
  app.task('${name}', async (_, job) => {
    const [listener] = process.listeners('${signal}')
    listener('${signal}')
    await sleep(0).then(() => sleep(100, undefined, { signal: job.signal })).finally(() => console.log('ended'))
  })
  await app.work(${JSON.stringify(work)})`

for (const [tool, launcher, signal, work, state] of [
  ['tsx watch', [TSX, 'watch'], 'SIGTERM', {}, 'created'],
  ['node --watch', ['--watch'], 'SIGTERM', {}, 'created'],
  ['nodemon', [], 'SIGUSR2', {}, 'created'],
  ['tsx without watch', [TSX], 'SIGTERM', {}, 'completed'],
  ['node --watch with a timeout', ['--watch'], 'SIGTERM', { shutdownTimeoutMs: 3_600_000 }, 'completed']
]) {
  test(`the signal of ${tool} leaves the running job ${state}, without using an attempt`, async (t) => {
    const task = fixture.millpond.task(tool.replaceAll(' ', '-'))
    const handle = await task.enqueue()
    const file = join(temporaryDirectory(), 'worker.mjs')
    writeFileSync(file, workerOf(task.name, signal, work))
    const child = spawn(process.execPath, [...launcher, file], { stdio: ['pipe', 'pipe', 'inherit'] })
    t.after(() => child.kill())
    let output = ''
    child.stdout.on('data', (chunk) => (output += chunk))
    await eventually('the handler ends', () => output.includes('ended'))
    const job = await eventually('the job is settled', () =>
      handle.get().then((each) => each.state !== 'active' && each)
    )
    assert.deepEqual([job.state, job.retryCount], [state, 0])
  })
}
