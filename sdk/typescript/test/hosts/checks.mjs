// What must hold for a fleet's jobs, whatever happened to its hosts.

import assert from 'node:assert/strict'

import { query } from '../support/postgres.mjs'
import { eventually } from '../support/wait.mjs'

const WORKED = ['plain', 'transactional', 'singleton']

const duplicates = (values) => values.toSorted().filter((value, at, all) => value === all[at - 1])

/** Stops the hosts and checks their jobs. Returns the jobs. */
export async function stopAndCheck(fleet) {
  const { database, events } = fleet
  const [last, ...others] = fleet.hosts
  await Promise.all(others.map((host) => fleet.stop(host)))
  // The last host works what is left, including the jobs whose leases must expire first.
  await last.stopSending()
  const unfinished = `
    select from millpond.jobs where queue = any($1) and state <> 'completed'
    union all select from sent where id not in (select id from millpond.jobs where queue = 'transactional')`
  await eventually('all jobs complete', async () => (await query(database, unfinished, [WORKED])).length === 0)
  await fleet.stop(last)

  const jobs = await query(database, 'select * from millpond.jobs')
  const of = (queue) => jobs.filter((job) => job.queue === queue)
  const stored = new Set(jobs.map(({ id }) => id))
  const lost = events.sent.filter(({ id }) => !stored.has(id))
  assert.deepEqual(lost, [], 'acknowledged jobs are missing')
  const started = new Set(events.started)
  const skipped = WORKED.flatMap(of).filter(({ id }) => !started.has(id))
  assert.deepEqual(skipped, [], 'jobs completed without a handler')
  await checkTransactions(database, of('transactional'))
  checkPolicies(of)
  assert.equal(of('daily').length, 1, 'the daily schedule must fire once')
  assert.ok(of('seconds').length > 0)
  assert.deepEqual(duplicates(of('seconds').map((job) => Math.floor(job.created_at / 1000))), [])
  return jobs
}

/** A job exists if and only if its sender committed, and its handler's write is stored exactly once. */
async function checkTransactions(database, jobs) {
  const idsOf = (rows) => rows.map(({ id }) => id).sort()
  assert.ok(jobs.length > 0)
  for (const table of ['sent', 'worked'])
    assert.deepEqual(idsOf(await query(database, `select id from ${table}`)), idsOf(jobs), table)
}

function checkPolicies(of) {
  assert.ok(of('exclusive').length > 0 && of('singleton').length > 0)
  assert.deepEqual(duplicates(of('exclusive').map((job) => job.singleton_key)), [])
  const freeAt = new Map()
  for (const job of of('singleton').sort((a, b) => a.started_at - b.started_at)) {
    assert.ok(job.started_at >= (freeAt.get(job.singleton_key) ?? 0), `${job.id} overlaps another job of its key`)
    freeAt.set(job.singleton_key, job.finished_at)
  }
}

/** After a crash, only a call that cannot be repeated may fail, and it must say that its outcome is unknown. */
export function checkCallsAfterFaults({ events }) {
  const unexpected = events.failed.filter(({ queue, effect }) => queue !== 'flow' || effect !== 'unknown')
  assert.deepEqual(unexpected, [])
}

/** Without a crash, nothing is reported, stored twice or run twice. */
export function checkUndisturbed({ events }, jobs) {
  assert.deepEqual([...events.failed, ...events.problem], [])
  assert.deepEqual(duplicates(events.started), [])
  const acknowledged = new Set(events.sent.map(({ id }) => id))
  const sent = jobs.filter(({ queue }) => !['daily', 'seconds'].includes(queue))
  assert.deepEqual(
    sent.filter(({ id, retry_count }) => !acknowledged.has(id) || retry_count > 0),
    []
  )
}
