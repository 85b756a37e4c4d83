// The cases of `forms.test.mjs` for the actions on a filter, a flow or a batch. Each leaves other jobs unchanged.

import assert from 'node:assert/strict'

import { eventually, finishJobs, jobIn, sendBatch, shows } from './harness.mjs'

const states = (c, ids) => Promise.all(ids.map(id => c.state(`q/${id}`)))

const onMatches = (verb, from, to) => async c => {
  await Promise.all([c.jobQueue('q'), c.jobQueue('other')])
  const [match, ids] = [{ group: { id: 'a "b"' }, singleton_key: 'k', data: 'needle' }, []]
  for (const change of [{}, { group: { id: 'a' } }, { singleton_key: 'l' }, { data: 'hay' }]) {
    ids.push(await jobIn(c, 'q', from, { ...match, ...change }))
  }
  const elsewhere = await jobIn(c, 'other', from, match)
  await c.press(`queues/q/jobs?state=${from}&group=a "b"&key=k&search=needle&last=1h`, `${verb} all matching…`)
  await shows(c.page, 'This affects 1 job.')
  await shows(c.page, `Job queue\nq\nState\n${from}\nGroup\na "b"\nSingleton key\nk\nText\nneedle`)
  // The confirmation did not count this one.
  ids.push(await jobIn(c, 'q', from, match))
  await c.submit()
  await shows(c.page, 'ed 1 job.')
  assert.deepEqual([...(await states(c, ids)), await c.state(`other/${elsewhere}`)], [to, ...Array(5).fill(from)])
}

/** Returns the page of a flow with a parent and a child, and the IDs of those and of another job in `state`. */
async function flowBeside(c, state) {
  await c.jobQueue('q', { retry_limit: 0 })
  const other = await jobIn(c, 'q', state)
  const jobs = [{ queue: 'q', ref: 'a' }, { queue: 'q', ref: 'b', depends_on: ['a'], on_parent_failure: 'cancel' }]
  const { flow_id, ids } = await c.api('jobs:flow', { jobs })
  return [`flows/${flow_id}`, [ids.a, ids.b, other]]
}

/** The same for a batch with a failed member, a ready one and its final job. */
async function batchBeside(c, state) {
  await c.jobQueue('q')
  const other = await jobIn(c, 'q', state)
  const { id, members, final_job } = await sendBatch(c, 'q', 2)
  await finishJobs(c, 'q', 'fail', 1)
  return [`batches/${id}`, [...members, final_job.id, other]]
}

export const BULK = {
  'retry-matching': onMatches('Retry', 'failed', 'ready'),
  'resume-matching': onMatches('Resume', 'cancelled', 'ready'),
  'cancel-matching': onMatches('Cancel', 'ready', 'cancelled'),
  async 'retry-flow'(c) {
    const [path, ids] = await flowBeside(c, 'failed')
    await finishJobs(c, 'q', 'fail', 1)
    await c.press(path, 'Retry flow…')
    await shows(c.page, 'This affects 2 jobs.')
    await c.submit()
    await shows(c.page, 'Retried or resumed 2 jobs.')
    assert.deepEqual(await states(c, ids), ['ready', 'ready', 'failed'])
  },
  async 'cancel-flow'(c) {
    const [path, ids] = await flowBeside(c, 'ready')
    await c.press(path, 'Cancel flow…')
    await shows(c.page, 'This affects 2 jobs.')
    await c.submit()
    assert.deepEqual(await states(c, ids), ['cancelled', 'cancelled', 'ready'])
  },
  async 'retry-batch'(c) {
    const [path, ids] = await batchBeside(c, 'failed')
    await c.press(path, 'Retry failed…')
    await shows(c.page, 'This affects 1 member.')
    await c.submit()
    await shows(c.page, 'Retried 1 member.')
    assert.deepEqual(await states(c, ids), ['ready', 'ready', 'ready', 'failed'])
  },
  async 'cancel-batch'(c) {
    const [path, ids] = await batchBeside(c, 'active')
    await c.press(path, 'Cancel batch…')
    await shows(c.page, 'This affects 1 member.')
    await c.submit()
    await eventually('the member is cancelled', async () => (await c.state(`q/${ids[1]}`)) === 'cancelled')
    assert.deepEqual(await states(c, ids), ['failed', 'cancelled', 'cancelled', 'active'])
  }
}
