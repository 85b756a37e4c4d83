import assert from 'node:assert/strict'
import { test } from 'node:test'

import { activeJobOf } from '../dist/wire/active-job.js'
import { fromWire } from '../dist/wire/convert.js'
import { useClient } from './support/client.mjs'

const fixture = useClient()

test("a worker's jobs are converted like any other response", async () => {
  const queue = await fixture.newQueue()
  const options = { priority: 3, retryDelayMs: 1500, heartbeatMs: 9000, dedupKey: 'k', startAt: new Date(1000) }
  await queue.sendAll([{ data: { end_time: 1 }, ...options }, {}, {}])
  for (const include_metadata of [true, true, false]) {
    const request = {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ include_metadata })
    }
    const {
      jobs: [job]
    } = await (await fetch(`${fixture.server.url}/v1/jobQueues/${queue.name}:fetch`, request)).json()
    assert.deepEqual(activeJobOf(job), fromWire(job))
  }
})
