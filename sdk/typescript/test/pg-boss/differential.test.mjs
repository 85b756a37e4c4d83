// The same calls on npm's pg-boss and on the adapter.

import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import * as adapter from 'millpond/pg-boss'

import { startPostgres } from '../support/postgres.mjs'
import { runScenario, SCENARIOS } from './reference/scenarios.mjs'
import { runSequences } from './reference/sequences.mjs'
import { describeErrors, describeExports } from './reference/surface.mjs'
import { onReference, uniqueSchema, useServer } from './support.mjs'

const FIRST_SEED = Number(process.env.MILLPOND_TEST_SEED ?? 0)
const SEED_COUNT = Number(process.env.MILLPOND_TEST_SEEDS ?? 12)
const STEPS = 120

const server = useServer()
let postgres
before(async () => (postgres = await startPostgres()))
after(() => postgres.stop())

test('the adapter has the same exports, methods and constants', async () => {
  assert.deepEqual(describeExports(adapter), await onReference('surface', 'describeExports'))
})

test('invalid calls fail with the same errors', async () => {
  const expected = await onReference('surface', 'describeErrors', { connectionString: postgres.url, schema: 'errors' })
  assert.deepEqual(
    expected.filter((error) => !error.message),
    []
  )
  assert.deepEqual(await describeErrors(adapter, { url: server.url, schema: 'errors' }), expected)
})

for (const name of Object.keys(SCENARIOS)) {
  test(`${name}, as in pg-boss`, async () => {
    const options = { connectionString: postgres.url, schema: uniqueSchema() }
    const [expected, actual] = await Promise.all([
      onReference('scenarios', 'runScenario', options, name),
      runScenario(adapter, { url: server.url, schema: options.schema }, name)
    ])
    assert.deepEqual(actual, expected)
  })
}

test('seeded call sequences give the same results', async (t) => {
  const seeds = Array.from({ length: SEED_COUNT }, (_, index) => FIRST_SEED + index)
  const [expected, actual] = await Promise.all([
    onReference('sequences', 'runSequences', { connectionString: postgres.url }, seeds, STEPS),
    runSequences(adapter, { url: server.url }, seeds, STEPS)
  ])
  for (const [index, seed] of seeds.entries()) {
    await t.test(`seed ${seed}`, () => {
      // Comparing call by call reports the first difference, from which the later ones follow.
      for (const [step, call] of expected[index].entries())
        assert.deepEqual({ step, ...actual[index][step] }, { step, ...call })
    })
  }
})
