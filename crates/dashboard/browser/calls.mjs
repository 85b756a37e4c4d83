// Makes calls as a worker does.

import assert from 'node:assert/strict'

/** Fetches a queue's next job, which can have calls, and returns its fence. */
export async function lease({ api }, queue) {
  const { jobs } = await api(`jobQueues/${queue}:fetch`, { wait: '20s' }, { 'millpond-steps': '2' })
  return { id: jobs[0].id, lease_generation: jobs[0].lease_generation }
}

/** Fetches a queue's next job, and suspends it in a call of `jobs`. Returns its ID. */
export async function suspendInCall(server, queue, name, jobs) {
  const { id, lease_generation } = await lease(server, queue)
  const { outcome, step } = await server.api(`jobQueues/${queue}/jobs/${id}:call`, { lease_generation, name, total: jobs.length, jobs })
  assert.equal(outcome, 'stored')
  await server.api(`jobQueues/${queue}:release`, { jobs: [{ id, lease_generation, wait_for: [step.number] }] })
  return id
}
