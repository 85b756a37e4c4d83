// What a handler returns, throws and changes, and what is stored as a result.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'

import { collect, useClient } from './support/client.mjs'

const fixture = useClient()

describe('the results of a batch', () => {
  const settle = (jobs) =>
    Promise.allSettled(jobs.map(({ data }) => (data === 3 ? Promise.reject(new Error('3 is bad')) : data)))
  const sort = (jobs) => jobs.sort((a, b) => a.data - b.data)

  for (const [what, select, warnings] of [
    ['sorts its jobs', sort, ['batch_reordered']],
    ['sorts copies of its jobs in their place', (jobs) => sort(Object.assign(jobs, structuredClone(jobs))), ['batch_reordered']],
    ['shifts its jobs', (jobs) => [jobs.shift(), jobs.shift(), jobs.shift()], []],
    ['overwrites a job', (jobs) => [...jobs.splice(0, 3, jobs[1], jobs[1], undefined)], []]
  ]) {
    test(`belong to the right jobs if the handler ${what}`, async () => {
      const queue = await fixture.newQueue({ retryLimit: 0 })
      await queue.sendAll([3, 1, 2, 6, 4, 5].map((data) => ({ data })))
      const codes = []
      const options = { batchSize: 3, concurrency: 2, onError: ({ code }) => codes.push(code) }
      await (await queue.workBatches((jobs) => settle(select(jobs)), options)).stop()
      const outcomes = (await collect(queue.findJobs())).map(({ state, output }) => (state === 'failed' ? output.message : output))
      assert.deepEqual([outcomes, codes], [['3 is bad', 1, 2, 6, 4, 5], warnings])
    })
  }
})
