/* global gate */

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { controlTimers, summary, useApps } from './host-support.mjs'

const newApp = useApps()

test('a batch has its queue and messages, and returning acks those that are not retried', async (t) => {
  const app = await newApp(t)
  const handlers = {
    queue(batch) {
      for (const message of batch.messages) {
        const { id, body, attempts, timestamp } = message
        console.log(JSON.stringify([batch.queue, id, body, attempts, timestamp.getTime()]))
        if (body === 'again' && attempts === 1) message.retry({ delaySeconds: 0 })
        if (body === 'later') message.retry({ delaySeconds: 3600 })
      }
    }
  }
  await app.deploy(handlers, { consumer: {} })
  const start = Date.now()
  const ids = await app.send([null, 'again', 'later'])
  const end = Date.now()
  await app.start()

  assert.deepEqual((await app.ended(2)).map(summary), [
    ['ok', 1, 2, 0],
    ['ok', 1, 0, 0]
  ])
  const seen = app.stdout.lines.map((line) => JSON.parse(line))
  const times = seen.map((fields) => fields.pop())
  assert.deepEqual(seen, [
    ['jobs', ids[0], null, 1],
    ['jobs', ids[1], 'again', 1],
    ['jobs', ids[2], 'later', 1],
    ['jobs', ids[1], 'again', 2]
  ])
  assert.ok(
    times.every((time) => time >= start - 1000 && time <= end + 1000),
    String(times)
  )
  assert.deepEqual(await app.depth(), [0, 1, 0])
  assert.equal(app.stderr.text, '')
})

test('a throw, a rejected waitUntil and an invalid retry fail the batch but keep its acks', async (t) => {
  const app = await newApp(t)
  const handlers = {
    queue({ messages: [first] }, env, ctx) {
      first.ack()
      if (first.body === 'throw') throw new Error('two\nlines \x1b[31m\ud800', { cause: new Error('cause') })
      if (first.body === 'long') throw '€'.repeat(5000)
      if (first.body === 'waitUntil') ctx.waitUntil(Promise.reject(new Error('late')))
      else first.retry(first.body)
    }
  }
  await app.deploy(handlers, { consumer: { max_batch_size: 2 } })
  await app.send(['throw', 'long', 'waitUntil', { delaySeconds: 86_401 }, { delay: 1 }].flatMap((body) => [body, 0]))
  await app.start()

  const batches = await app.ended(5)
  assert.deepEqual(batches.map(summary), Array(5).fill(['failed', 1, 1, 0]))
  const reasons = [
    /^Error: two lines \ufffd\[31m\ufffd \(cause\) at /,
    /^'€€€/,
    /^waitUntil: Error: late at /,
    /^TypeError: options.delaySeconds is 86401, expected an integer from 0 to 86400 at /,
    /^TypeError: options.delay is not an option; known options: delaySeconds at /
  ]
  assert.equal(app.stderr.lines.length, 5)
  for (const [index, { batch, reason }] of batches.entries()) {
    assert.match(reason, reasons[index])
    assert.ok(app.stderr.lines[index].startsWith(`millpond: batch ${batch} of jobs: failed: ${reason.slice(0, 50)}`))
  }
  const { messages } = await app.connection.request('POST', '/queues/jobs:peek', {
    body: { state: 'delayed', max_messages: 10 }
  })
  assert.deepEqual(
    messages.map(({ attempts }) => attempts[0].error.slice(0, 20)).sort(),
    batches.map(({ reason }) => reason.slice(0, 20)).sort()
  )
})

test('an infinite loop times out with its acks and output, and affects no other batch or request', async (t) => {
  const app = await newApp(t)
  const handlers = {
    fetch() {
      return new Response('ok')
    },
    async queue({ messages: [first] }, env) {
      if (first.body === 'loop') first.ack()
      console.log('started')
      console.log(first.body)
      while (first.body === 'loop');
      await gate(env, 'finish')
    }
  }
  await app.deploy(handlers, { consumer: { max_batch_size: 2, max_batch_timeout: '7s', max_concurrency: 2 } })
  const fire = controlTimers(t, 37_000)
  const host = await app.start()
  await app.send(['loop', 'unacked'])
  await app.stdout.until(/^loop$/)
  await app.send(['wait', 'wait'])
  await app.stdout.until(/^wait$/)
  assert.equal(await (await fetch(host.url)).text(), 'ok')

  await fire()
  await app.ended(1)
  app.open('finish')
  assert.deepEqual((await app.ended(2)).map(summary), [
    ['timeout', 1, 1, 0],
    ['ok', 2, 0, 0]
  ])
  assert.match(app.stderr.text, /^millpond: batch \d+ of jobs: timeout: still running after 37 s\n$/)
  assert.deepEqual(await app.depth(), [0, 1, 0])
})

test('a thread that dies loses its batch without spending a retry', async (t) => {
  const app = await newApp(t)
  const handlers = {
    async queue({ messages }, env) {
      const [first] = messages
      console.log(messages.map((message) => message.attempts).join(''))
      first.ack()
      if (first.body === 'exit') process.exit(7)
      if (first.body === 'uncaught') setTimeout(() => JSON.parse('{'))
      for (const all = []; first.body === 'memory';) all.push(new Array(100_000).fill(0))
      if (first.body !== 'last') await gate(env, 'never')
    }
  }
  await app.deploy(handlers, { consumer: { max_retries: 0 } })
  await app.send(['exit', 'uncaught', 'memory', 'last'])
  app.spawn({ env: { NODE_OPTIONS: '--max-old-space-size=64' } })

  const batches = await app.ended(4)
  assert.deepEqual(
    batches.map(({ outcome, acked, dead }) => [outcome, acked, dead]),
    [...Array(3).fill(['lost', 1, 0]), ['ok', 1, 0]]
  )
  assert.deepEqual(await app.stdout.until(/^\d+$/, 4), ['1111', '111', '11', '1'])
  assert.equal(batches[0].reason, 'the thread exited with code 7')
  assert.match(batches[1].reason, /^the thread crashed: SyntaxError: /)
  assert.match(batches[2].reason, /^the thread crashed: .*out of memory/)
})

test('code that does not load or has no queue handler is an error that spends no retry', async (t) => {
  const app = await newApp(t)
  const versions = [
    ['export default {', /^the code does not load: SyntaxError: /],
    ['process.exit(1)', /^the code does not load: the thread exited with code 1$/],
    ['export const queue = 1', /^the code does not load: its default export is not an object/],
    ['export default {}', /^the default export has no queue handler$/]
  ]
  let host
  for (const [index, [code, reason]] of versions.entries()) {
    const queue = `jobs-${index}`
    await app.deploy(code, { consumers: [{ queue, max_batch_timeout: '0s', max_retries: 0 }] })
    await (host ??= await app.start()).refresh()
    await app.send([index], queue)
    const [batch] = await app.ended(1, queue)
    assert.deepEqual([batch.outcome, batch.acked, batch.dead], ['error', 0, 0])
    assert.match(batch.reason, reason)
    assert.deepEqual(await app.depth(queue), [0, 1, 0])
  }
})

test('a body that cannot be decoded is dead-lettered while the rest of its batch runs', async (t) => {
  const app = await newApp(t)
  const handlers = {
    queue(batch) {
      console.log(batch.messages.length)
      batch.ackAll()
    }
  }
  await app.deploy(handlers, { consumer: { max_retries: 0, max_batch_size: 3, dead_letter_queue: 'dead' } })
  const [id] = await app.api.send('jobs', '[{"v8":"AAAA"},{"json":1},{"text":""},{"v8":"AAAA"}]')
  await app.start()

  assert.deepEqual((await app.ended(2)).map(summary), [
    ['ok', 2, 0, 1],
    ['failed', 0, 0, 1]
  ])
  assert.deepEqual(app.stdout.lines, ['2'])
  assert.ok(app.stderr.lines[0].includes(`the body of message ${id} cannot be decoded: `), app.stderr.text)
  assert.deepEqual(await app.depth('dead'), [2, 0, 0])
})

test('a payload over 256 KiB from another route is downloaded', async (t) => {
  const app = await newApp(t)
  const handlers = {
    queue({ messages: [{ body }] }) {
      console.log(body instanceof ArrayBuffer, Buffer.from(body).equals(Buffer.alloc(2 << 20, 'ff0001', 'hex')))
    }
  }
  await app.deploy(handlers, { consumer: {} })
  const attributes = { 'ce-specversion': '1.0', 'ce-id': '1', 'ce-source': 'test', 'ce-type': 'large' }
  const response = await fetch(`${app.server.url}/v1/${app.environment}/queues/jobs:send`, {
    method: 'POST',
    headers: { ...attributes, 'content-type': 'application/octet-stream' },
    body: Buffer.alloc(2 << 20, 'ff0001', 'hex')
  })
  assert.equal(response.status, 200, await response.text())
  await app.start()
  assert.deepEqual(await app.stdout.until(/./), ['true true'])
})

test('max_concurrency batches run at once, in threads that are reused', async (t) => {
  const app = await newApp(t)
  const handlers = {
    async queue(batch, env) {
      console.log((await import('node:worker_threads')).threadId)
      await gate(env, 'finish')
    }
  }
  await app.deploy(handlers, { consumer: { max_batch_size: 1, max_concurrency: 3 } })
  await app.send(Array(9).fill(0))
  await app.start()

  await app.stdout.until(/^\d+$/, 3)
  assert.deepEqual(await app.depth(), [6, 0, 3])
  app.open('finish')
  await app.ended(9)
  assert.equal(new Set(app.stdout.lines).size, 3)
})
