// The cases of `forms.test.mjs` for the actions on a job's steps.

import assert from 'node:assert/strict'

import { jobWithSteps } from './harness.mjs'

const WRITE = { name: 'write', result: 'A draft' }
const APPROVAL = { kind: 'wait', name: 'approval', duration: '1d' }

const steps = async (c, id) => (await c.api(`jobQueues/q/jobs/${id}/steps`)).steps

export const STEPS = {
  async 'signal-job'(c) {
    await c.jobQueue('q')
    // The form suggests the name of the wait that ends first, so this case signals the other.
    const id = await jobWithSteps(c, 'q', [APPROVAL, { kind: 'wait', name: 'a "b"' }])
    await c.press(`queues/q/jobs/${id}`, 'Send signal…')
    await c.submit({ name: ['a "b"'], data: ['{"by": "ada"}', { by: 'ada' }] }, async () => {
      const { name, result } = (await steps(c, id)).find(step => 'result' in step)
      return { name, data: result }
    })
    assert.equal(await c.state(`q/${id}`), 'ready')
  },
  async 'wake-job'(c) {
    await c.jobQueue('q')
    const [other, id] = [await jobWithSteps(c, 'q', [APPROVAL]), await jobWithSteps(c, 'q', [APPROVAL])]
    await c.press(`queues/q/jobs/${id}`, 'Stop waiting')
    assert.equal((await steps(c, id))[0].state, 'timed_out')
    assert.deepEqual([await c.state(`q/${other}`), await c.state(`q/${id}`)], ['deferred', 'ready'])
  },
  async 'retry-step'(c) {
    await c.jobQueue('q')
    const id = await jobWithSteps(c, 'q', [{ name: 'a "b"', error: 'declined', final: true, order: 1 }, WRITE])
    await c.press(`queues/q/jobs/${id}`, 'Retry step…')
    await c.submit()
    const superseded = (await steps(c, id)).map(step => step.superseded)
    assert.deepEqual([await c.state(`q/${id}`), superseded], ['ready', [true, undefined]])
  },
  async 'restart-job'(c) {
    await c.jobQueue('q')
    const id = await jobWithSteps(c, 'q', [WRITE])
    await c.press(`queues/q/jobs/${id}`, 'Retry from the start…')
    assert.equal((await steps(c, id)).length, 1)
    await c.submit()
    assert.deepEqual([await c.state(`q/${id}`), await steps(c, id)], ['ready', []])
  }
}
