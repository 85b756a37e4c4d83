// Tasks in a process of their own, which is signalled, killed or blocked.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { test } from 'node:test'
import { Millpond } from 'millpond'

import { untilState, useClient } from './support/client.mjs'
import { HOUR_MS } from './support/heartbeats.mjs'
import { quickenHeartbeats, startProxy } from './support/proxy.mjs'
import { temporaryDirectory } from './support/server.mjs'
import { DEADLINE_MS, eventually } from './support/wait.mjs'

const fixture = useClient()

async function startWorker(t, settings) {
  const argument = JSON.stringify({ connect: { url: fixture.server.url }, ...settings })
  const child = spawn(process.execPath, [join(import.meta.dirname, 'support/task-worker.mjs'), argument], {
    detached: true,
    stdio: ['pipe', 'pipe', 'inherit']
  })
  t.after(() => child.kill('SIGKILL'))
  const exited = once(child, 'exit')
  let output = ''
  child.stdout.on('data', (chunk) => (output += chunk))
  const printed = (line, count = 1) => eventually(`the worker prints ${line}`, () => output.split(line).length > count)
  await printed('working')
  return { child, exited, printed }
}

function untilNoWorker(client, queue) {
  return eventually('the worker stops fetching', async () => {
    for await (const { queues } of client.workers(queue)) if (queues.some(({ waiting }) => waiting)) return false
    return true
  })
}

test("a task's job runs again after its worker's SIGKILL", async (t) => {
  // A stalled machine can lose further leases.
  const options = { heartbeatMs: 1000, retryDelayMs: 1, retryLimit: 50 }
  const worker = await startWorker(t, { names: ['killed'], options })
  const task = fixture.millpond.task('killed', (_, job) => job.retryCount)
  const handle = await task.enqueue({})
  await worker.printed('started')
  worker.child.kill('SIGKILL')
  await worker.exited
  const workers = await fixture.millpond.work({ tasks: [task], handleSignals: false })
  assert.ok((await handle.result()) >= 1)
  await workers.stop()

  const { heartbeatMs, retryDelayMs, retryLimit } = await (await fixture.millpond.task('defaults').enqueue()).get()
  // Jitter at most doubles the first delay.
  assert.ok(retryLimit > 0 && heartbeatMs + 2 * retryDelayMs < 60_000)
})

test('a task that blocks for three heartbeats runs once', async (t) => {
  const proxy = await startProxy(t, fixture.server.url)
  proxy.rewrite = quickenHeartbeats
  await startWorker(t, { connect: { url: proxy.url }, names: ['blocks'], options: { heartbeatMs: HOUR_MS } })
  const handle = await fixture.millpond.task('blocks').enqueue({ blockedHeartbeats: 3 })
  assert.equal(await handle.result(), 0)
  assert.equal((await handle.get()).attempts, undefined)
})

test('SIGTERM drains every client of the process, and is then raised again', async (t) => {
  const worker = await startWorker(t, { names: ['first', 'second'] })
  const first = await fixture.millpond.task('first').enqueue({})
  const second = await fixture.millpond.task('second').enqueue({ releases: 2 })
  await worker.printed('started', 2)
  worker.child.kill('SIGTERM')
  await untilNoWorker(fixture.millpond, 'second')
  for (const handle of [first, second]) {
    worker.child.stdin.write('\n')
    assert.equal(await handle.result(), 0)
  }
  assert.deepEqual(await worker.exited, [null, 'SIGTERM'])
})

test("SIGTERM stops a client's job queue workers while its tasks drain", async (t) => {
  const queue = await fixture.newQueue()
  const worker = await startWorker(t, { names: ['beside'], queue: queue.name, work: { shutdownTimeoutMs: 3_600_000 } })
  const handle = await fixture.millpond.task('beside').enqueue({})
  await worker.printed('started')
  worker.child.kill('SIGTERM')
  await untilNoWorker(fixture.millpond, 'beside')
  await untilNoWorker(fixture.millpond, queue.name)
  const { id } = await queue.send({})
  worker.child.stdin.write('\n')
  assert.equal(await handle.result(), 0)
  assert.deepEqual(await worker.exited, [null, 'SIGTERM'])
  assert.equal((await queue.getJob(id)).state, 'created')
})

test("an attached server outlasts a Ctrl-C to its worker's process group", async (t) => {
  const connect = { dataDir: temporaryDirectory() }
  const worker = await startWorker(t, { connect, names: ['attached'] })
  const sender = new Millpond(connect)
  const { id } = await sender.task('attached').enqueue({})
  await worker.printed('started')
  process.kill(-worker.child.pid, 'SIGINT')
  await untilNoWorker(sender, 'attached')
  await sender.close()
  worker.child.stdin.write('\n')
  assert.deepEqual(await worker.exited, [null, 'SIGINT'])
  const reader = new Millpond(connect)
  t.after(() => reader.close())
  assert.equal((await reader.task('attached').job(id).get()).state, 'completed')
})

test('a second signal releases the running job at once', async (t) => {
  const worker = await startWorker(t, { names: ['twice'], work: { shutdownTimeoutMs: 3_600_000 } })
  const handle = await fixture.millpond.task('twice').enqueue({})
  await worker.printed('started')
  await eventually('the worker exits', () => !worker.child.kill('SIGTERM'))
  assert.equal((await untilState(fixture.millpond.jobQueue('twice'), handle.id, 'created')).retryCount, 0)
})

test('an application that listens keeps its process and its client', async (t) => {
  const worker = await startWorker(t, { names: ['listens'], listens: true })
  worker.child.kill('SIGTERM')
  await worker.printed('signalled')
  await untilNoWorker(fixture.millpond, 'listens')
  worker.child.stdin.end()
  await worker.printed('still open')
  assert.deepEqual(await worker.exited, [0, null])
})

test('an application that raises the signal again exits after the drain', async (t) => {
  const worker = await startWorker(t, { names: ['reraises'], reraises: true })
  const handle = await fixture.millpond.task('reraises').enqueue({})
  await worker.printed('started')
  worker.child.kill('SIGTERM')
  await untilNoWorker(fixture.millpond, 'reraises')
  worker.child.stdin.write('\n')
  assert.deepEqual(await worker.exited, [null, 'SIGTERM'])
  assert.equal(await handle.result(), 0)
})

/** Runs a bash script on a terminal of its own, and returns the output. */
async function onTerminal(t, script) {
  const worker = join(import.meta.dirname, 'support/raw-worker.mjs')
  const env = { ...process.env, NODE: process.execPath, WORKER: worker, SERVER: fixture.server.url, SCRIPT: script }
  const child = spawn('script', ['-qec', 'bash -c "$SCRIPT"', '/dev/null'], { env, timeout: DEADLINE_MS })
  t.after(() => child.kill('SIGKILL'))
  return (await child.stdout.toArray()).join('')
}

test('SIGTERM takes the terminal out of raw mode', async (t) => {
  const output = await onTerminal(t, '"$NODE" "$WORKER"; echo "status $?"; stty -a')
  assert.match(output, /status 143/)
  for (const mode of ['isig', 'icanon', 'echo']) assert.match(output, new RegExp(`\\s${mode}\\s`))
})

test('SIGTERM ends a background job in raw mode, and does not stop it', async (t) => {
  const output = await onTerminal(t, 'set -m; STOPS=1 "$NODE" "$WORKER"; bg; wait %1; echo "status $?"')
  assert.match(output, /status 143/)
})
