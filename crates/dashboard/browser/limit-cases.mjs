// The cases of forms.test.mjs for holds and circuit breakers.

import assert from 'node:assert/strict'

import { click, sendJobs, shows } from './harness.mjs'

const row = (card, label) => `[data-key=${card}] [data-key="${label}"]`
const ids = groups => groups.map(group => group.id)

/** Creates a queue under the limit `model`, and opens its breaker with two jobs that cost 1,500 each. Returns their IDs. */
export async function outage(server, queue, message, group) {
  const { api } = server
  await api('limits/model', { max: 9000, per: '1h', per_group: true }, {}, 'PUT')
  await api(`jobQueues?queue_id=${queue}`, { limit: 'model', circuit_breaker: { failures: 2 } })
  await sendJobs(server, queue, Array(2).fill({ cost: 1500, group }))
  const { jobs } = await api(`jobQueues/${queue}:fetch`, { max_jobs: 2 })
  const leases = jobs.map(({ id, lease_generation }) => ({ id, lease_generation }))
  await api(`jobQueues/${queue}:fail`, { jobs: leases, output: { message } })
  return ids(jobs)
}

export const LIMITS = {
  async 'clear-hold'(c) {
    await c.jobQueue('q')
    for (const group_id of [undefined, 'a', 'b']) await c.api('jobQueues/q:hold', { delay: '1h', group_id })
    await c.press('queues/q', 'Clear hold', row('holds', 'Group a'))
    await click(c.page, 'Clear hold', c.page.locator(row('holds', 'This queue')))
    const { status } = await c.api('jobQueues/q')
    assert.deepEqual([status.held_until, ids(status.held_groups)], [undefined, ['b']])
  },
  async 'clear-limit-hold'(c) {
    await outage(c, 'q', 'connection refused', { id: 'a' })
    for (const group_id of [undefined, 'a', 'b']) await c.api('limits/model:hold', { delay: '1h', group_id })
    await c.api('limits/account', { concurrency: 20, group_concurrency: 1 }, {}, 'PUT')
    await c.press('limits', 'Clear hold', row('holds', 'Group a of model'))
    await shows(c.page, '3,000 of 9,000')
    await shows(c.page, '0 of 20 active')
    await c.press('queues/q', 'Clear hold', row('holds', 'Limit model'))
    const limit = await c.api('limits/model')
    assert.deepEqual([limit.held_until, ids(limit.held_groups)], [undefined, ['b']])
  },
  async 'close-breaker'(c) {
    for (const [queue, label, group] of [['q', 'This queue'], ['tenants', 'Group a', { id: 'a' }]]) {
      await outage(c, queue, 'connection refused', group)
      await c.press(`queues/${queue}`, 'Close breaker', `${row('breakers', label)}:has-text("connection refused")`)
      assert.equal((await c.api(`jobQueues/${queue}`)).status.breakers, undefined)
    }
  }
}
