// Whatever happens to a lease, it takes only the transitions in the worker's README, and ends with at most one error.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import * as fc from 'fast-check'

import { MillpondError } from '../dist/base/errors.js'
import { Lease } from '../dist/worker/lease.js'
import { Reporter } from '../dist/worker/reporter.js'
import { Session } from '../dist/worker/session.js'
import { fakeConnection, manualClock } from './support/clock.mjs'

const JOB = { id: 'j', leaseGeneration: '1', retryCount: 0, expireInMs: 900_000 }
const page = (status) =>
  Promise.reject(new MillpondError('unexpected_response', 'a page', { status, effect: 'unknown' }))

function leaseOn(request) {
  const errors = []
  const session = new Session(fakeConnection(request))
  const lease = new Lease({ session, queue: 'q', report: (error) => errors.push(error) }, JOB, 0)
  return { lease, session, errors, clock: manualClock() }
}

const EVENTS = {
  complete: ({ lease }) => void lease.settle({ verb: 'complete' }),
  leave: ({ lease }) => void lease.settle({ verb: 'none' }),
  renew: ({ lease }) => void lease.renew().catch(() => {}),
  revoke: ({ lease }) => lease.revoke('cancelled'),
  commit: ({ lease, undos }) => undos.push(lease.beginCommit({ verb: 'complete' })),
  undo: ({ undos }) => undos.pop()?.(),
  giveUp: ({ lease }) => lease.giveUp(),
  accept: ({ pending }) => pending.shift()?.({ ids: ['j'], state: 'completed', retry_count: 0 }),
  refuse: ({ pending }) => pending.shift()?.({ ids: [], state: 'cancelled' }),
  outage: ({ pending }) => pending.shift()?.(page(503)),
  notFound: ({ pending }) => pending.shift()?.(page(404))
}

test('a lease takes exactly the transitions of the diagram, and always ends', async () => {
  const diagram = readFileSync(new URL('../src/worker/README.md', import.meta.url), 'utf8').split('```')[1]
  const drawn = new Set(diagram.match(/\w+ --> \w+/g))
  const taken = new Set()
  const check = async (events) => {
    const pending = []
    const scene = { ...leaseOn(() => new Promise((resolve) => pending.push(resolve))), pending, undos: [] }
    const { lease, session, errors, clock } = scene
    let isUncommitted = false
    for (const event of [...events, 'complete', ...Array(5).fill('accept')]) {
      for (const step of [() => EVENTS[event](scene), () => clock.advance(300)]) {
        const before = lease.state.name
        if (!lease.hasEnded) isUncommitted = lease.state.completion !== undefined
        await step()
        const transition = `${before} --> ${lease.state.name}`
        if (before === lease.state.name) continue
        assert.ok(drawn.has(transition), transition)
        taken.add(transition)
      }
    }
    assert.ok(lease.hasEnded)
    assert.equal(session.leases.size, 0)
    assert.ok(errors.length <= 1, errors.join())
    if (!events.some((event) => ['leave', 'revoke', 'giveUp', 'refuse'].includes(event))) {
      const warnings = isUncommitted ? ['invalid_state'] : []
      assert.deepEqual([lease.state.name, errors.map(({ code }) => code)], ['stored', warnings])
    }
  }
  await fc.assert(fc.property(fc.array(fc.constantFrom(...Object.keys(EVENTS))), check), {
    seed: 1,
    numRuns: 1000
  })
  assert.deepEqual(taken, drawn)
})

test('a completion outlasts ten minutes in which a proxy does not know the server', async () => {
  const { lease, clock, errors } = leaseOn(async () => (clock.now() < 600_000 ? page(404) : { ids: ['j'] }))
  void lease.settle({ verb: 'complete' })
  await clock.advance(601_000)
  assert.equal(lease.state.name, 'stored')
  assert.match(errors.join('\n'), /^.*still trying to report on job j: a page$/)
})

test('a completion is given up if a proxy refuses only that request for 30 s', async () => {
  const { lease, clock, errors } = leaseOn(async (_, path) => (path.endsWith(':touch') ? { ids: ['j'] } : page(403)))
  void lease.settle({ verb: 'complete' })
  await clock.advance(29_000)
  assert.equal(lease.state.name, 'settling')
  await clock.advance(2000)
  assert.deepEqual([lease.state.name, errors.map(({ status }) => status)], ['closed', [403]])
})

for (const outageMs of [0, 600_000]) {
  test(`a refused report is given up only 30 s after an outage of ${outageMs} ms`, async () => {
    const request = async (_, path) => (path.endsWith(':report') || clock.now() < outageMs ? page(404) : {})
    const { session, clock } = leaseOn(request)
    const codes = []
    new Reporter({ session, queue: 'q', report: ({ code }) => codes.push(code) }, JOB, 0).log('a line')
    await clock.advance(outageMs + 29_000)
    assert.deepEqual(codes, [])
    await clock.advance(3000)
    assert.deepEqual(codes, ['report_dropped'])
  })
}

test('a feature that the server lacks is tried again after a minute', async () => {
  const clock = manualClock()
  const { server } = fakeConnection()
  const refusal = new MillpondError('unknown_field', '', { field: 'queues[0].stopping' })
  assert.deepEqual([server.noteRefusal('report', refusal), server.noteRefusal('stopping', refusal)], [false, true])
  await clock.advance(59_999)
  assert.deepEqual([server.supports('report'), server.supports('stopping')], [true, false])
  await clock.advance(1)
  assert.ok(server.supports('stopping'))
})
