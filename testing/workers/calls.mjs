// What calls and failure tasks must do in each SDK when processes are killed.

import assert from 'node:assert/strict'

/** Withholds the response to the `count`th call from now, which the server has stored, and drops it after `crash`. */
async function crashAtCall(fleet, count, crash) {
  let calls = 0
  let drop
  fleet.proxy.delay = ({ verbs }) => {
    if (verbs.includes('call') && ++calls === count) return new Promise((_, reject) => (drop = reject))
  }
  await fleet.until(`the server has stored ${count} more calls`, () => drop)
  await crash()
  drop()
}

async function jobsOf(fleet, queue) {
  const { jobs, next_page_token } = await fleet.request('POST', `/jobQueues/${queue}:find`, { page_size: 1000 })
  assert.ok(!next_page_token)
  return jobs
}

export const CALLS = {
  async 'one slot computes the tenth Fibonacci number through a kill of the worker and of the server'(fleet) {
    const worker = await fleet.startCaller(['fibonacci'])
    const [root] = await Promise.all([
      fleet.send('fibonacci', 10),
      crashAtCall(fleet, 10, () => fleet.stop(worker, 'SIGKILL'))
    ])
    await Promise.all([
      fleet.startCaller(['fibonacci']),
      crashAtCall(fleet, 30, () => fleet.server.stop('SIGKILL').then(() => fleet.server.restart()))
    ])

    assert.equal((await fleet.ended(root)).output, 55)
    // The recursion has 89 leaves and 88 callers, so any further job is a child that was created twice.
    const states = (await jobsOf(fleet, 'fibonacci')).map(({ state }) => state)
    assert.deepEqual(states, Array(89 + 88).fill('completed'))
  },

  async "the failure task runs once after a worker's crash"(fleet) {
    const worker = await fleet.startCaller(['book'])
    const path = await fleet.send('book', '12A')
    // An active job is not enough: a lease whose response the worker never gets is revoked, and uses no attempt.
    await fleet.until('the handler starts', () => fleet.stderr.includes('booking 12A'))
    await fleet.stop(worker, 'SIGKILL')
    const successor = await fleet.startCaller(['book', 'release'])

    const { id } = await fleet.ended(path)
    const [release] = await jobsOf(fleet, 'release')
    const { error, ...given } = (await fleet.ended(`/jobQueues/release/jobs/${release.id}`)).output
    assert.deepEqual(given, { seat: '12A', queue: 'book', id, reason: 'failed' })
    assert.match(error.message, /heartbeat/)

    await fleet.stop(successor)
    assert.equal((await jobsOf(fleet, 'release')).length, 1)
    assert.deepEqual(fleet.stderr.match(/releasing 12A/g), ['releasing 12A'])
  }
}
