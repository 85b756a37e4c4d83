import assert from 'node:assert/strict'
import { afterEach, beforeEach, test } from 'node:test'
import { TestServer } from 'millpond/testing'

import { emailHandler, openEmails } from './service.mjs'

let server, emails
beforeEach(async () => {
  server = await TestServer.start()
  emails = await openEmails(server.client)
})
afterEach(() => server.stop())

test('obeys Retry-After without using an attempt', async () => {
  // Schedules follow the real clock, and this test may run at 03:00.
  await emails.pauseSchedule('nightly')
  await emails.purge(['created'])
  const responses = [
    new Response(null, { status: 429, headers: { 'retry-after': '3600' } }),
    Response.json({ messageId: 'message-1' })
  ]
  await emails.work(emailHandler(() => responses.shift()))

  const { id } = await emails.send({ to: 'ada@example.com', subject: 'Welcome' })
  await server.drain()
  const [waiting] = await server.enqueued('emails')
  assert.ok(waiting.startAt - waiting.createTime >= 3_600_000)

  await server.runDeferred()
  assert.deepEqual(await emails.result(id), { messageId: 'message-1' })
  const { retryCount, progress } = await emails.getJob(id)
  assert.deepEqual({ retryCount, progress }, { retryCount: 0, progress: 'sent' })
})

test('schedules the digest for 03:00 UTC', async () => {
  const { value: schedule } = await server.client.schedules('emails').next()
  assert.equal(schedule.nextTime.getUTCHours(), 3)
})
