// Both SDKs store the same steps for one workflow, before and after a manual retry. The programs are generated, and
// sequential, since the order of parallel branches depends on timing. MILLPOND_TEST_HANDLERS sets their number.

import assert from 'node:assert/strict'
import { createRequire } from 'node:module'

const fc = createRequire(new URL('../../sdk/typescript/', import.meta.url))('fast-check')
const { MILLPOND_TEST_HANDLERS = 300, MILLPOND_TEST_SEED = 1 } = process.env

const some = (item, minLength) => fc.array(item, { minLength, maxLength: 3 })
const node = (type, fields) => fc.record({ type: fc.constant(type), ...fields })
const step = node('step', { failures: fc.constantFrom(0, 0, 1, 2, 9), retries: fc.constantFrom(undefined, 0, 2) })
const simple = fc.oneof(step, step, step, node('sleep'), node('wait'), node('call', { children: some(fc.boolean(), 0) }))
const attempt = node('try', { body: some(simple, 1), caught: some(simple, 0), rethrows: fc.boolean() })

/** Gives each statement its own name, except that all waits are for one signal. */
function named(statements = [], prefix = '') {
  return statements.map((statement, index) => ({
    ...statement,
    name: statement.type === 'wait' ? 'signal' : `${prefix}${index}`,
    body: named(statement.body, `${prefix}${index}t`),
    caught: named(statement.caught, `${prefix}${index}c`)
  }))
}

async function storedBy(fleet, queue, data) {
  const { results } = await fleet.request('POST', `/jobQueues/${queue}:send`, { jobs: [{ data }] })
  const [{ id }] = results
  const path = `/jobQueues/${queue}/jobs/${id}`
  const read = async () => {
    const { state, retry_count } = await fleet.ended(path)
    const { steps } = await fleet.request('GET', `${path}/steps`)
    const shown = steps.map(({ kind, name, occurrence, state, tries, final, superseded, order, result }) => {
      const outcome = kind === 'run' ? result : undefined
      return { kind, name, occurrence, state, tries, final, superseded, isReceived: order > 0, outcome }
    })
    // A completed job never runs again, so its last receipts need not be stored.
    return { state, retry_count, steps: state === 'failed' ? shown : shown.map((each) => ({ ...each, isReceived: true })) }
  }
  const first = await read()
  await fleet.request('POST', `/jobQueues/${queue}:retry`, { jobs: [{ id }] })
  return [first, await read()]
}

export async function compareStoredSteps(fleet) {
  await fleet.startWorker({}, [process.execPath, 'programs.mjs'])
  await fleet.startWorker({}, [process.env.WORKER_PYTHON, '-m', 'millpond', 'worker', 'programs:app', '--processes', '1'])
  const numRuns = Math.min(Math.ceil(Number(MILLPOND_TEST_HANDLERS) / 10), 2000)
  const programs = await fc.sample(some(fc.oneof(simple, attempt, attempt), 1), { numRuns, seed: Number(MILLPOND_TEST_SEED) })
  const compare = async (program) => {
    const [typescript, python] = await Promise.all([
      storedBy(fleet, 'ts-program', program),
      storedBy(fleet, 'py-program', { task: 'program', args: [program] })
    ])
    assert.deepEqual({ program, stored: python }, { program, stored: typescript })
  }
  while (programs.length > 0) await Promise.all(programs.splice(0, 30).map((program) => compare(named(program))))
}
