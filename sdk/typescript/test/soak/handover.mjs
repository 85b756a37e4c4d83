// An owner that closes while a forwarder is connecting to it. The owner waits only a second for the handshake, which a
// busy machine can exceed, so this is not among the bounded tests.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'

import { connectHost, untilOwner } from '../hosts/support.mjs'
import { startPostgres } from '../support/postgres.mjs'

test('a handover fails no call of a forwarder that is connecting', async (t) => {
  const postgres = await startPostgres()
  const database = postgres.url
  try {
    let owner = await connectHost(t, { database })
    await owner.jobQueue('q').create()
    // The delays move the close across the handshake. This flow is not retried when its outcome is unknown.
    const delays = Array.from({ length: 26 }, (_, milliseconds) => milliseconds)
    for (const delay of delays) {
      await untilOwner(database, owner.server)
      const forwarder = await connectHost(t, { database })
      const sending = forwarder.flow([{ ref: 'only', queue: 'q', data: delay }])
      await Promise.all([sending, sleep(delay).then(() => owner.close())])
      owner = forwarder
    }
    const jobs = await owner.jobQueue('q').fetch({ maxJobs: 100 })
    assert.deepEqual(
      jobs.map(({ data }) => data),
      delays
    )
    await owner.close()
    console.log(`soak: ${delays.length} handovers during a handshake`)
  } finally {
    await postgres.stop()
  }
})
