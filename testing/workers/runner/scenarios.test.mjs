// Runs every scenario with every driver. SCENARIO_FILTER is a regular expression for the names of the tests.

import assert from 'node:assert/strict'
import { availableParallelism } from 'node:os'
import { describe, test } from 'node:test'

import { CALLS } from '../calls.mjs'
import { DEPLOYS } from '../deploys.mjs'
import { compareStoredSteps } from '../programs.mjs'
import { SCENARIOS } from '../scenarios.mjs'
import { ACTIONS } from './actions.mjs'
import { Fleet, KINDS } from './fleet.mjs'
import { followGuide } from './guide.mjs'
import { Stage } from './stage.mjs'
import { DRIVERS } from './worker.mjs'

/** A scenario spends most of its time waiting for a worker's retries. */
const CONCURRENCY = Math.min(10 * availableParallelism(), 32)

async function play(stage, { script, jobs }) {
  const states = Object.entries(jobs).map(([name, { state }]) => ['untilState', name, state])
  for (const [action, ...args] of [...script, ['untilFaults'], ...states, ['stop'], ['untilExit']]) {
    try {
      await ACTIONS[action](stage, ...args)
    } catch (cause) {
      throw new Error(`${action} ${JSON.stringify(args)}: ${cause.message}`, { cause })
    }
  }
}

async function check(stage, { jobs, exit = stage.driver.cleanExit, losesLease = false, prints = {} }) {
  for (const [name, expected] of Object.entries(jobs)) {
    const outcome = await stage.outcome(name)
    for (const [fact, value] of Object.entries(expected)) {
      const message = `job ${name}: expected ${fact} ${value}, found ${JSON.stringify(outcome)}`
      if (value instanceof RegExp) assert.match(outcome[fact] ?? '', value, message)
      else assert.deepEqual(outcome[fact], value, message)
    }
  }
  assert.equal(stage.worker.exit, exit)
  const stderr = Object.entries(stage.ids).reduce((text, [name, id]) => text.replaceAll(id, name), stage.worker.stderr)
  if (!losesLease) assert.doesNotMatch(stderr, /lost the lease/)
  for (const pattern of [prints[stage.driver.language] ?? []].flat()) assert.match(stderr, pattern)
}

async function run(t, driver, scenario) {
  const stage = await Stage.open(t, driver, scenario.queue)
  try {
    await play(stage, scenario)
    await check(stage, scenario)
  } catch (cause) {
    const requests = stage.proxy.requests.slice(-30).map(({ verbs, url }) => verbs.join('+') || url)
    const context = `faults: ${stage.faults}\nlast requests: ${requests.join(' ')}\nstderr: ${stage.worker?.stderr}`
    throw new Error(`${cause.message}\n${context}`, { cause })
  }
}

async function runFleet(t, kind, scenario) {
  const fleet = await Fleet.open(t, kind)
  try {
    await scenario(fleet)
  } catch (cause) {
    throw new Error(`${cause.message}\nstderr: ${fleet.stderr}`, { cause })
  }
}

const faults = SCENARIOS.flatMap((scenario) =>
  Object.entries(DRIVERS).flatMap(([worker, driver]) => {
    const difference = scenario.differences?.find(({ workers }) => workers.includes(worker))
    assert.ok(!difference || difference.because, `a difference in "${scenario.name}" has no reason`)
    if (difference?.applies === false) return []
    return { name: `${worker}: ${scenario.name}`, body: (t) => run(t, driver, { ...scenario, ...difference }) }
  })
)
const deploys = Object.entries(DEPLOYS).flatMap(([name, deploy]) =>
  Object.keys(KINDS).map((kind) => ({ name: `${kind}: deploy: ${name}`, body: (t) => runFleet(t, kind, deploy) }))
)
const calls = Object.entries(CALLS).flatMap(([name, scenario]) =>
  ['tasks', 'python'].map((kind) => ({ name: `${kind}: calls: ${name}`, body: (t) => runFleet(t, kind, scenario) }))
)
const programs = { name: 'programs: both SDKs store the same steps', body: (t) => runFleet(t, 'tasks', compareStoredSteps) }
const guide = { name: 'guide: TypeScript and Python call each other', body: followGuide }

const filter = new RegExp(process.env.SCENARIO_FILTER ?? '')
// Calls and deploys take longest, so they start first.
const cases = [...calls, ...deploys, programs, guide, ...faults].filter(({ name }) => filter.test(name))
assert.ok(cases.length > 0, `no scenario matches ${filter}`)

describe('workers', { concurrency: CONCURRENCY }, () => {
  for (const { name, body } of cases) test(name, body)
})
