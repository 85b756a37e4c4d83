// The reports of steps that have been running for a second.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'

import { useClient } from './support/client.mjs'
import { eventually } from './support/wait.mjs'

const hasSteps = ({ body }) => body.includes('"running_steps"')

function gate() {
  let open
  return Object.assign(new Promise((resolve) => (open = resolve)), { open })
}

describe('running steps', { concurrency: true }, () => {
  const fixture = useClient()

  /** Starts a job of a task or workflow whose worker is behind a proxy with these faults. */
  async function start(t, handler, { kind = 'workflow', ...faults } = {}) {
    const queue = await fixture.newQueue()
    const { proxy, client } = await fixture.throughProxy(t, queue)
    Object.assign(proxy, faults)
    const task = client[kind](queue.name, handler)
    const errors = []
    await client.work({ handleSignals: false, onError: ({ message }) => errors.push(message) })
    const handle = await task.enqueue()
    const shows = (names) =>
      eventually(`the running steps are ${names}`, async () => {
        const { runningSteps = [] } = await queue.getJob(handle.id)
        return String(runningSteps.map(({ name }) => name)) === String(names) && runningSteps
      })
    return { proxy, handle, errors, shows }
  }

  for (const kind of ['task', 'workflow']) {
    test(`a ${kind} shows each slow step until it ends`, async (t) => {
      const [first, second, end] = [gate(), gate(), gate()]
      const handler = async (_, job) => {
        await Promise.all([job.step('first', () => first), job.step('second', () => second)])
        await end
      }
      const { handle, errors, shows } = await start(t, handler, { kind })
      const [{ occurrence, startTime }] = await shows(['first', 'second'])
      assert.ok(startTime instanceof Date)
      first.open()
      await shows(['second'])
      second.open()
      await shows([])
      end.open()
      await handle.result()
      assert.equal((await handle.steps())[0].occurrence, occurrence)
      assert.deepEqual(errors, [])
    })
  }

  test('only the oldest 20 are reported', async (t) => {
    const names = Array.from({ length: 22 }, (_, index) => `step-${index}`)
    const end = gate()
    const run = (_, job) => Promise.all(names.map((name) => job.step(name, () => end)))
    const { errors, shows } = await start(t, run)
    await shows(names.slice(0, 20))
    end.open()
    assert.deepEqual(errors, [])
  })

  test('a quick step costs no request', async (t) => {
    const { proxy, handle } = await start(t, (_, job) => job.step('quick', () => 1).then(() => sleep(1200)))
    await handle.result()
    assert.deepEqual(
      proxy.requests.filter(({ verbs }) => verbs.includes('report')),
      []
    )
  })

  test('a settlement neither waits for their report nor carries one', async (t) => {
    const reported = gate()
    const refuse = (request) => hasSteps(request) && (reported.open(), gate())
    const { proxy, handle, errors } = await start(t, (_, job) => job.step('slow', () => reported), { refuse })
    await handle.result()
    assert.ok(!proxy.requests.some(({ body }) => body.includes('"report":')))
    assert.deepEqual(errors, [])
  })

  test('an older server refuses them once, and still gets the rest of that report', async (t) => {
    const [resumed, refused] = [gate(), gate()]
    // The first report is held, so that the second has both the step and what follows here.
    const refuse = (request) => {
      if (hasSteps(request)) refused.open()
      else if (request.verbs.includes('report')) return resumed
    }
    const handler = (_, job) =>
      job.step('slow', async () => {
        job.log('first')
        await sleep(1100)
        job.log('second')
        job.progress(50)
        job.emit('chunk')
        resumed.open()
        await refused
      })
    const { proxy, handle, errors } = await start(t, handler, { refuse, lacks: 'running_steps' })
    await handle.result()
    const { logs, progress, chunkCount } = await handle.get()
    assert.deepEqual([logs.map(({ text }) => text), progress, chunkCount], [['first', 'second'], 50, 1])
    assert.deepEqual([proxy.requests.filter(hasSteps).length, errors], [1, []])
  })
})
