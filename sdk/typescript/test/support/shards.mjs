// Splits a generated test into shards, so that a long run reports progress and `--test-name-pattern` can repeat one shard.
//
// Each shard loads its test file again in a worker thread. The test runner tracks every promise of the main thread with an
// async hook, which would take a third of the CPU time.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test as nodeTest } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads'

const CASES_PER_SHARD = 2500
/** Greater than the seeds of a soak run, so that two of those share no shard. */
const SEED_STEP = 2 ** 16

/** Declares an ordinary test in a file that also has shards. */
export const test = isMainThread ? nodeTest : () => {}

/**
 * Declares one test for each shard of MILLPOND_TEST_HANDLERS cases, or else of `count`. `file` is the caller's
 * `import.meta.url`, and `run` gets the shard's parameters for `fc.assert`.
 */
export function testInShards(name, { file, count }, run) {
  if (!isMainThread) {
    if (workerData.name === name) void runInThread(run)
    return
  }
  const { MILLPOND_TEST_HANDLERS: total = count, MILLPOND_TEST_SEED: firstSeed = 1 } = process.env
  for (let offset = 0; offset < total; offset += CASES_PER_SHARD) {
    const numRuns = Math.min(total - offset, CASES_PER_SHARD)
    const seed = Number(firstSeed) + (offset / CASES_PER_SHARD) * SEED_STEP
    test(`${name}, from case ${offset}`, async () => {
      const worker = new Worker(new URL(file), { workerData: { name, parameters: { numRuns, seed } } })
      let hasPassed = false
      worker.on('message', () => (hasPassed = true))
      await once(worker, 'exit')
      assert.ok(hasPassed, `the shard with seed ${seed} awaits a promise that never settles`)
    })
  }
}

/** A failure is an unhandled rejection, which the main thread receives as the worker's error. */
async function runInThread(run) {
  // Lets the rest of the test file load.
  await setImmediate()
  await run(workerData.parameters)
  parentPort.postMessage('passed')
}
