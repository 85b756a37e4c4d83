/* global gate */
// Batches whose lease arrives late, never arrives, or expires during an outage.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { startProxy } from '../support/proxy.mjs'
import { clockAhead, dynamicBinary, startServer } from '../support/server.mjs'
import { summary, TestApp, useApps } from './host-support.mjs'

const newApp = useApps()
const hasBatch = ({ url }, response) => url.endsWith(':lease') && response.includes('"batch"')
/** With this, a lease lasts 95 s. */
const CONSUMER = { max_batch_size: 2, max_batch_timeout: '60s', max_retries: 0 }

const HANDLERS = {
  async queue({ messages }, env) {
    messages[0].ack()
    console.log(`runs ${messages.map(({ body, attempts }) => body + attempts)}`)
    await gate(env, 'finish')
    if (env.EXIT) process.exit(1)
  }
}

/** Starts a host whose clock jumps by `delayMs` while the response with its first batch is in flight. */
async function startWithLateLease(t, app, delayMs) {
  const proxy = await startProxy(t, app.server.url)
  const now = performance.now.bind(performance)
  let aheadMs = 0
  t.mock.method(performance, 'now', () => now() + aheadMs)
  const leased = new Promise((resolve) => {
    proxy.drop = (request, response) => void (hasBatch(request, response) && resolve((aheadMs = delayMs)))
  })
  await app.start(await app.connect(proxy.url))
  // The jump would end a wait of `eventually`.
  await leased
}

test('no handler starts on a lease that may have ended', async (t) => {
  const app = await newApp(t)
  await app.deploy(HANDLERS, { consumer: CONSUMER })
  await app.send(['a', 'b'])
  app.open('finish')
  await startWithLateLease(t, app, 94_500)
  assert.deepEqual(
    (await app.ended(2)).map(({ outcome }) => outcome),
    ['skipped', 'ok']
  )
  assert.deepEqual(await app.stdout.until(/runs/), ['runs a1,b1'])
})

test('a handler does not outlast a lease that arrived late', async (t) => {
  const app = await newApp(t)
  await app.deploy(HANDLERS, { consumer: CONSUMER })
  await app.send(['a', 'b'])
  await startWithLateLease(t, app, 90_000)
  // The handler's timeout and the server's lease both outlast this wait. A slow thread may not have started yet.
  const [{ outcome, dead }] = await app.ended(1)
  assert.ok(['lost', 'skipped'].includes(outcome), outcome)
  assert.equal(dead, 0)
  await app.stderr.until(/batch 1 of jobs: (lost: the lease was ending|skipped: the lease may have ended)/)
})

test('a lease whose response is lost is logged, and its batch is delivered again without a retry', async (t) => {
  const server = await startServer({ program: dynamicBinary })
  const app = await TestApp.create(t, server)
  t.after(() => server.stop())
  await app.deploy(HANDLERS, { consumer: CONSUMER })
  await app.send(['a', 'b'])
  app.open('finish')
  const proxy = await startProxy(t, server.url)
  let leases = 0
  proxy.drop = (request, response) => hasBatch(request, response) && leases++ === 0
  await app.start(await app.connect(proxy.url))
  await app.stderr.until(/^millpond: a lease from jobs has an unknown outcome/)
  assert.deepEqual(await app.depth(), [0, 0, 2])

  await server.restart(clockAhead(100))
  assert.deepEqual((await app.ended(2)).map(summary), [
    ['lost', 0, 2, 0],
    ['ok', 2, 0, 0]
  ])
  assert.deepEqual(await app.stdout.until(/runs/), ['runs a1,b1'])
})

for (const [ending, EXIT] of Object.entries({ returns: false, crashes: true })) {
  test(`a lease that expires during an outage is logged as lost if the handler ${ending}`, async (t) => {
    const server = await startServer({ program: dynamicBinary })
    const app = await TestApp.create(t, server)
    t.after(() => server.stop())
    await app.deploy(HANDLERS, { consumer: CONSUMER, vars: { EXIT } })
    await app.send(['a', 'b'])
    const proxy = await startProxy(t, server.url)
    await app.start(await app.connect(proxy.url))
    await app.stdout.until(/runs/)

    await server.stop('SIGKILL')
    proxy.refuse = () => 503
    app.open('finish')
    await server.restart(clockAhead(100))
    assert.deepEqual((await app.ended(1)).map(summary), [['lost', 0, 2, 0]])
    proxy.refuse = () => {}
    await app.stderr.until(/^millpond: lost the lease of batch 1 of jobs, so its messages will be delivered/)
    assert.equal((await app.stdout.until(/runs/, 2))[1], 'runs a1,b1')
  })
}
