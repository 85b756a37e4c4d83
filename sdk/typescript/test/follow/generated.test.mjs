// Generated handlers emit through retries, suspensions and lost responses, while a viewer keeps reconnecting. It must get
// each stored chunk once, and end with the text of an undisturbed run.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { Millpond, SnoozeError, TerminalError } from 'millpond'

import { collect, useClient } from '../support/client.mjs'
import { startProxy } from '../support/proxy.mjs'

const SEED = Number(process.env.MILLPOND_TEST_SEED ?? 1)
const CASES = 40
const fixture = useClient()

/** Each part runs between two emits. `once` throws the first time that it is called, and `say` emits the part's chunk. */
const PARTS = {
  plain: ({ say }) => say(),
  crash: ({ say, once }) => (say(), once()),
  snooze: ({ say, once }) => (say(), once(new SnoozeError({ delayMs: 0 }))),
  sleep: ({ job, say }) => job.sleepFor('nap', 20).then(say),
  step: ({ job, say }) => job.step('repeated', say),
  failedStep: ({ job, name, say, once }) => job.step(name, () => (say(), once())),
  retriedStep: ({ job, name, say, once }) => job.step(name, () => (say(), once()), { retries: 1, retryDelayMs: 0 }),
  caughtStep: ({ job, name, say }) => job.step(name, () => (say(), Promise.reject(new Error('no')))).catch(() => {}),
  discardedStep: ({ job, name, say }) =>
    job
      .step(name, () => (job.emit('failed'), Promise.reject(new Error('no'))), { discardFailedChunks: true })
      .catch(say),
  parallel: ({ job, name, say }) => Promise.all([job.step(name, say), job.step('quiet', () => {})]),
  cleanedUp: ({ job, name, say, flaky }) => flaky('work').finally(() => (say(), job.step(name, () => {}))),
  undone: ({ job, name, say, flaky }) =>
    flaky('work').then(say, async (error) => {
      job.emit('failed')
      await job.step(name, () => {})
      throw error
    }),
  fallback: ({ say, flaky }) =>
    flaky('first').then(say, (first) =>
      flaky('second').catch((second) => Promise.reject(new AggregateError([first, second])))
    ),
  throwsAll: (part) => loop(part, 1, (errors) => new AggregateError(errors)),
  throwsFirst: (part) => loop(part, 3, ([first]) => first)
}

/** Runs three items, of which the first `failures` fail once, and throws at the end. */
async function loop({ job, name, say, flaky }, failures, toError) {
  const errors = []
  for (const item of [0, 1, 2]) {
    await (item < failures ? flaky(item) : job.step(`${name} ${item}`, () => {})).catch((error) => errors.push(error))
    say()
  }
  if (errors.length > 0) throw toError(errors)
}

const textOf = (part, index) => [index, ...Array(part.startsWith('throws') ? 3 : 1).fill(`${part} ${index}`)]

const scenarios = fc.record({
  parts: fc.array(fc.constantFrom(...Object.keys(PARTS)), { minLength: 1, maxLength: 5 }),
  ending: fc.constantFrom('completed', 'failed'),
  eventsPerVisit: fc.integer({ min: 1, max: 6 })
})

async function viewWithReconnects(handle, eventsPerVisit) {
  const events = []
  while (events.at(-1)?.type !== 'result') {
    for await (const event of handle.events({ after: events.at(-1)?.id })) {
      if (events.push(event) % eventsPerVisit === 0) break
    }
  }
  return events
}

function shown(events) {
  let chunks = []
  for (const event of events) {
    if (event.type === 'chunk' || event.type === 'gap') chunks.push(event)
    if (event.type === 'discard') chunks = chunks.filter(({ source }) => !event.all && !event.sources.includes(source))
  }
  return chunks.map(({ data }) => data)
}

const chunksOf = (events) => events.filter(({ type }) => type === 'chunk').map(({ run, data }) => [run, data])

test('a viewer that reconnects gets each chunk once, and the text of an undisturbed run', async (t) => {
  t.after(() => app.close({ timeoutMs: 0 }))
  const proxy = await startProxy(t, fixture.server.url)
  const app = new Millpond({ url: proxy.url })
  let responses = 0
  proxy.drop = ({ verbs }) => verbs.every((verb) => /report|follow/.test(verb)) && verbs[0] && ++responses % 11 === 0

  const thrown = new Set()
  const options = { concurrency: CASES, retryLimit: 10, retryDelayMs: 0, retryBackoff: false, logFailures: false }
  const task = app.task('generated', options, async ({ parts, ending }, job) => {
    for (const [index, part] of parts.entries()) {
      const name = `${part} ${index}`
      const once = (error = new Error('once'), key = '') => {
        if (thrown.has(job.id + name + key)) return
        thrown.add(job.id + name + key)
        throw error
      }
      const flaky = (key) => job.step(`${name} ${key}`, () => once(new Error(`${name} ${key}`), key))
      job.emit(index)
      await PARTS[part]({ job, name, once, flaky, say: () => job.emit(name) })
    }
    job.emit(null)
    if (ending === 'failed') throw new TerminalError('the end')
  })
  await app.work({ handleSignals: false, onError() {} })

  async function check(scenario) {
    const handle = await task.enqueue(scenario)
    const events = await viewWithReconnects(handle, scenario.eventsPerVisit)
    const text = [...scenario.parts.flatMap(textOf), null]
    assert.deepEqual(shown(events), text)
    assert.equal(events.at(-1).state, scenario.ending)
    assert.deepEqual(chunksOf(events), chunksOf(await collect(handle.events())))
    assert.deepEqual(await collect(handle.events({ after: events.at(-1).id })), [])
  }
  // The cases run at once, so that they share reports and polls.
  const sample = await fc.sample(scenarios, { seed: SEED, numRuns: CASES })
  await Promise.all(sample.map(check))
})
