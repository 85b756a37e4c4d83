// Each job that is offered to a batch becomes a member once, whatever is retried, replayed or changed by middleware.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { Millpond, newJobId, SnoozeError } from 'millpond'

import { collect, useClient } from './support/client.mjs'
import { startProxy } from './support/proxy.mjs'

const fixture = useClient()
const SETTINGS = { numRuns: 40, seed: Number(process.env.MILLPOND_TEST_SEED ?? 1), endOnFailure: true }

/** Few values, so that equal jobs are common. */
const values = fc.array(fc.constantFrom(null, 'é', 1), { maxLength: 3, minLength: 1 })
const action = fc.record({
  adds: fc.array(values, { minLength: 1, maxLength: 2 }),
  step: fc.constantFrom(undefined, 'a', 'b'),
  retries: fc.constantFrom(undefined, 1),
  fault: fc.constantFrom(undefined, 'throws inside', 'throws after', 'snoozes after', 'sleeps after')
})
const program = fc.record({
  actions: fc.array(action, { minLength: 1, maxLength: 4 }),
  /** Whether middleware changes each call's payloads, in a cycle. Without any, there is no middleware. */
  stamps: fc.array(fc.boolean(), { maxLength: 3 }),
  drops: fc.array(fc.boolean(), { maxLength: 3 })
})

function stamping(stamps) {
  let calls = 0
  return {
    send(jobs, next) {
      if (stamps[calls++ % stamps.length]) for (const job of jobs) job.data = { value: job.data, calls }
      return next()
    }
  }
}

/** Returns a handler that offers the jobs of each action, in another order each time, and has each fault once. */
function handlerOf(actions, child) {
  const faults = actions.map(({ fault }) => fault)
  const strikes = (index, fault) => faults[index] === fault && delete faults[index]
  return async (_, job) => {
    for (const [index, { adds, step, retries, fault }] of actions.entries()) {
      const add = async () => {
        for (const each of adds.reverse()) await job.batch.add(each.reverse().map((value) => child.prepare(value)))
        if (strikes(index, 'throws inside')) throw new Error(fault)
      }
      await (step ? job.step(step, add, { retries }) : add())
      if (strikes(index, 'throws after')) throw new Error(fault)
      if (strikes(index, 'snoozes after')) throw new SnoozeError({ delayMs: 0 })
      if (fault === 'sleeps after') await job.sleepFor('pause', 20)
    }
  }
}

test('each offered job is sent once under retries, steps, middleware and lost responses', async (t) => {
  const proxy = await startProxy(t, fixture.server.url)
  const property = fc.property(program, async (generated) => {
    const { actions, stamps, drops } = structuredClone(generated)
    proxy.drop = ({ verbs }) => verbs.includes('add') && drops.pop()
    const app = new Millpond({ url: proxy.url })
    if (stamps.length > 0) app.use(stamping(stamps))
    const child = app.task('child')
    const retries = { retryLimit: 9, retryBackoff: false, retryDelayMs: 0, logFailures: false }
    const parent = app.task('parent', retries, handlerOf(actions, child))
    const [id, final] = [newJobId(), child.prepare(null, { id: newJobId() })]
    const first = actions[0].adds.flat()
    const send = () =>
      app.sendBatch([parent.prepare(null, { id }), ...first.map((value) => child.prepare(value))], { final })
    try {
      const batch = await send().then(send)
      await app.work({ handleSignals: false })
      await parent.job(id).result()
      const members = (await collect(batch.members())).filter(({ queue }) => queue === child.name)
      const offered = [...first, ...actions.flatMap(({ adds }) => adds.flat())]
      assert.deepEqual(members.map(({ data }) => (data?.calls ? data.value : data)).sort(), offered.sort())
      assert.deepEqual([batch.skippedCount, (await batch.status()).counts.skipped], [0, undefined])
    } finally {
      await app.close()
    }
  })
  await fc.assert(property, SETTINGS)
})
