// Concurrent fetches and completions share requests, and each caller gets what it would have got alone.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { startProxy } from '../support/proxy.mjs'
import { eventually } from '../support/wait.mjs'
import { useServer } from './support.mjs'

const start = useServer()
const list = (length, item) => Array.from({ length }, (_, index) => item(index))

async function withJobs(t, jobs) {
  const proxy = await startProxy(t, start.url)
  const boss = await start(t, { q: {} }, { url: proxy.url })
  const ids = await boss.insert('q', jobs, { returnId: true })
  return {
    boss,
    ids,
    proxy,
    count: (verb) => proxy.requests.flatMap(({ verbs }) => verbs).filter((own) => own === verb).length
  }
}

test('twenty callers share one fetch and one completion', async (t) => {
  const { boss, ids, count } = await withJobs(
    t,
    list(20, () => ({}))
  )
  const fetched = await Promise.all(list(20, () => boss.fetch('q')))
  assert.deepEqual(
    fetched.map(([job]) => job.id),
    ids
  )
  await boss.cancel('q', ids[3])
  const results = await Promise.all(fetched.map((jobs, index) => boss.complete('q', jobs, { index })))
  assert.deepEqual(
    results.map(({ affected }) => affected),
    list(20, (index) => Number(index !== 3))
  )
  assert.deepEqual([count('fetch'), count('complete')], [1, 1])
  assert.deepEqual((await boss.getJobById('q', ids[7])).output, { index: 7 })
})

test('callers keep their own options, and the last ones get what is left', async (t) => {
  const { boss, ids } = await withJobs(t, [{}, {}, {}, { priority: -1 }])
  const options = [...list(3, () => ({ batchSize: 2, minPriority: 0 })), { maxPriority: -1 }]
  const fetched = await Promise.all(options.map((own) => boss.fetch('q', own)))
  assert.deepEqual(
    fetched.map((jobs) => jobs.map(({ id }) => id)),
    [ids.slice(0, 2), [ids[2]], [], [ids[3]]]
  )
})

test('every caller gets a job that is too large to share a response', async (t) => {
  const { boss } = await withJobs(
    t,
    list(6, () => ({ data: { text: 'x'.repeat(3_500_000) } }))
  )
  const fetched = await Promise.all(list(6, () => boss.fetch('q')))
  assert.deepEqual(
    fetched.map((jobs) => jobs.length),
    list(6, () => 1)
  )
})

test('a refused output fails only its own call', async (t) => {
  const { boss } = await withJobs(t, [{}, {}])
  const jobs = await boss.fetch('q', { batchSize: 2 })
  const outputs = [{ text: 'x'.repeat(5_000_000) }, {}]
  const [large, small] = await Promise.allSettled(jobs.map((job, index) => boss.complete('q', job, outputs[index])))
  assert.deepEqual([large.reason.code, small.value.affected], ['payload_too_large', 1])
})

test('a request that hangs delays no later call', async (t) => {
  const { boss, proxy, count } = await withJobs(
    t,
    list(3, () => ({}))
  )
  const [first] = await boss.fetch('q')
  let open
  const gate = new Promise((resolve) => (open = resolve))
  const held = []
  proxy.delay = ({ verbs }) => verbs.some((verb) => /^(fetch|complete)$/.test(verb)) && held.push(...verbs) <= 2 && gate
  const hanging = [boss.complete('q', first), boss.fetch('q')]
  await eventually('both calls hang', () => held.length >= 2)
  assert.equal((await boss.complete('q', await boss.fetch('q'))).affected, 1)
  assert.equal(count('complete'), 2)
  open()
  await Promise.all(hanging)
})
