// Small handlers as data, and their interpreter. Each call has a site: its path in the handler, with loops unrolled.

import * as fc from 'fast-check'

export const DAY = 86_400_000

const some = (item, minLength, maxLength) => fc.array(item, { minLength, maxLength })
const node = (type, fields) => fc.record({ type: fc.constant(type), ...fields }, { noNullPrototype: true })
const common = { name: fc.constantFrom('a', 'b'), queryMs: fc.constantFrom(0, 0, 0, 20, 300) }
const length = fc.constantFrom(0, 10, 100, 5000, DAY)

const step = node('step', {
  ...common,
  takesMs: some(fc.constantFrom(0, 5, 40, 1500), 1, 2),
  failures: fc.constantFrom(0, 0, 0, 1, 1, 2, Infinity),
  retries: fc.constantFrom(undefined, undefined, undefined, 0, 1),
  ignoresKey: fc.boolean()
})
const sleep = node('sleep', { ...common, ms: length })
/** A workflow's schema for a signal. Without `takesMs`, its validator is synchronous. */
const schema = node('schema', {
  takesMs: fc.constantFrom(undefined, undefined, 0, 5, 40, 1500),
  // When the signals that it refuses are sent, and the run from which a release accepts them.
  invalidMs: some(fc.oneof(fc.constant(0), length), 0, 2),
  acceptsFromRun: fc.constantFrom(Infinity, Infinity, 2, 3, 5)
})
const wait = node('wait', {
  ...common,
  signalMs: length,
  timeoutMs: fc.constantFrom(undefined, 50, DAY / 2),
  schema: fc.option(schema, { freq: 3 })
})
const call = node('call', {
  ...common,
  children: some(node('child', { ms: length, fails: fc.constantFrom(false, false, false, true) }), 0, 3),
  settled: fc.boolean(),
  timeoutMs: fc.constantFrom(undefined, undefined, 50, DAY / 2)
})

function block(depth, maxLength = 2) {
  if (depth === 0) return some(fc.oneof(step, step, step, sleep, wait, call), 1, maxLength)
  const inner = block(depth - 1)
  const optional = fc.option(block(0), { freq: 2 })
  const statement = fc.oneof(
    ...[step, step, step, sleep, wait, call],
    node('try', {
      body: inner,
      caught: optional,
      cleanup: optional,
      ends: fc.constantFrom('swallow', 'swallow', 'rethrow', 'wrap')
    }),
    node('loop', { body: inner }),
    node('parallel', { by: fc.constantFrom('all', 'allSettled', 'race'), branches: some(inner, 2, 3) }),
    node('first', { calls: some(fc.oneof(step, sleep, wait, call), 2, 3), thenAwaitsAll: fc.boolean() })
  )
  return some(statement, 1, maxLength)
}

/** With `sharesNames`, branches repeat two names. Otherwise each call has its own, and can follow a query or a deploy. */
export const cases = fc.record(
  {
    body: block(2, 4),
    sharesNames: fc.boolean(),
    deploy: fc.option(fc.record({ adds: fc.boolean(), at: fc.nat(3), run: fc.integer({ min: 2, max: 4 }) }), {
      freq: 2
    }),
    faults: some(fc.record({ type: fc.constantFrom('crash', 'stop'), at: fc.nat(40) }), 0, 3),
    latenciesMs: some(fc.constantFrom(0, 1, 30), 1, 3)
  },
  { noNullPrototype: true }
)

const PLAIN_STEP = { type: 'step', name: 'a', takesMs: [5], failures: 0 }

/** Runs a case's handler. `run` makes its calls, and observes what it sees. */
export async function interpret({ body, deploy, sharesNames }, run) {
  for (const [index, statement] of body.entries()) {
    const isDeployed = !sharesNames && deploy?.at === index && deploy.adds === run.number >= deploy.run
    if (isDeployed) await run.call(PLAIN_STEP, 'deployed')
    await perform(statement, `${index}`, run)
  }
}

async function performAll(statements, site, run) {
  for (const [index, statement] of (statements ?? []).entries()) await perform(statement, `${site}.${index}`, run)
  return site
}

async function perform(statement, site, run) {
  const { type, body, by, branches, calls, queryMs } = statement
  if (type === 'try') {
    await attempt(statement, site, run)
  } else if (type === 'loop') {
    for (const round of [1, 2]) await performAll(body, `${site}#${round}`, run)
  } else if (type === 'parallel') {
    await run.observe(site, Promise[by](branches.map((branch, index) => performAll(branch, `${site}|${index}`, run))))
  } else if (type === 'first') {
    const promises = calls.map((call, index) => run.call(call, `${site}|${index}`))
    await run.race(site, promises)
    await performAll([PLAIN_STEP], `${site}w`, run)
    if (statement.thenAwaitsAll) await run.awaitAgain(site, promises)
  } else {
    await run.query(queryMs)
    await run.call(statement, site)
  }
}

async function attempt({ body, caught, cleanup, ends }, site, run) {
  try {
    await performAll(body, `${site}t`, run)
  } catch (error) {
    await performAll(caught, `${site}c`, run)
    if (ends === 'rethrow') throw error
    if (ends === 'wrap') throw new Error('wrapped', { cause: error })
  } finally {
    await performAll(cleanup, `${site}f`, run)
  }
}
