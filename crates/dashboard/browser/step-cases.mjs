// The cases of `forms.test.mjs` for the actions on a job's steps.

import assert from 'node:assert/strict'

import { click, declare, jobWithSteps, shows, texts } from './harness.mjs'

const WRITE = { name: 'write', result: 'A draft' }
const APPROVAL = { kind: 'wait', name: 'approval', duration: '1d' }

const steps = async (c, id) => (await c.api(`jobQueues/q/jobs/${id}/steps`)).steps
const names = async (c, id) => (await steps(c, id)).map(step => step.name)

async function failedOrder(c) {
  await c.jobQueue('q')
  return jobWithSteps(c, 'q', ['charge', 'address', 'a "<b>"'].map((name, index) => ({ name, order: index + 1 })))
}

async function retryFrom({ page }, name) {
  await page.getByTitle(name, { exact: true }).click()
  await click(page, 'Retry from here…')
}

export const STEPS = {
  async 'run-task'(c) {
    await declare(c, 'q', { options: {} })
    await c.press('task?queue=q&name=q', 'Run…')
    await c.submit({ data: ['[7]', [7]] }, async () => (await c.jobs())[0])
  },
  async 'run-named-task'(c) {
    await declare(c, 'q', { tasks: { 'a "b"': {} } })
    await c.press('task?queue=q&name=a+%22b%22', 'Run…')
    await c.submit({ args: ['[7]', [7]], kwargs: ['{"to": "ada"}', { to: 'ada' }] }, async () => (await c.jobs())[0].data)
    assert.equal((await c.jobs())[0].task, 'a "b"')
  },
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
    await c.press(`queues/q/jobs/${id}`, 'Stop waiting…')
    await shows(c.page, 'fails the job unless')
    await c.submit()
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
  async 'retry-from-step'(c) {
    const id = await failedOrder(c)
    await c.page.goto(c.at(`/ui/queues/q/jobs/${id}`))
    await retryFrom(c, 'address')
    assert.deepEqual(await texts(c.page.locator('[data-key=discarded] li')), ['address Completed', 'a "<b>" Completed'])
    await c.submit()
    assert.deepEqual([await c.state(`q/${id}`), await names(c, id)], ['ready', ['charge']])
  },
  async 'edit-and-retry'(c) {
    const id = await failedOrder(c)
    await c.press(`queues/q/jobs/${id}`, 'Edit and retry…')
    await c.submit({ data: ['{"zip": 7}', { zip: 7 }] }, () => c.api(`jobQueues/q/jobs/${id}`))
    assert.deepEqual([await c.state(`q/${id}`), (await names(c, id)).length], ['ready', 3])
  },
  async 'edit-and-retry-from-step'(c) {
    const id = await failedOrder(c)
    await c.page.goto(c.at(`/ui/queues/q/jobs/${id}`))
    await retryFrom(c, 'address')
    await click(c.page, 'Edit the payload too…')
    await c.submit({ data: ['{"zip": 7}', { zip: 7 }] }, () => c.api(`jobQueues/q/jobs/${id}`))
    await shows(c.page, 'Retried from address with a new payload')
    assert.deepEqual(await names(c, id), ['charge'])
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
