// The `task` and `status` of jobs and events, and searches by task.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Millpond as EdgeMillpond } from 'millpond/edge'
import { PgBoss } from 'millpond/pg-boss'

import { collect, useClient } from './support/client.mjs'

const fixture = useClient()
const shown = ({ task, status }) => `${task} ${status}`

test('jobs, handlers and events have a task and a status, and a search can leave out children', async () => {
  const app = fixture.millpond
  const leaf = app.task('leaf', (_, job) => shown(job))
  const root = app.workflow('root', (_, job) => job.call('leaf', leaf.prepare()))
  const later = await leaf.enqueue(null, { delayMs: 86_400_000 })
  assert.equal(shown(await later.get()), 'leaf deferred')
  await app.work({ handleSignals: false })
  const handle = await root.enqueue()
  assert.equal(await handle.result(), 'leaf active')
  const edge = new EdgeMillpond({ url: fixture.server.url }).task('root').job(handle.id)
  for (const each of [handle, edge]) {
    assert.equal(shown(await each.get()), 'root completed')
    assert.equal(shown((await collect(each.events())).at(-1)), 'root completed')
  }
  const find = async (options) => (await collect(leaf.queue.findJobs(options))).map(shown)
  assert.deepEqual(await find({ task: 'leaf' }), ['leaf deferred', 'leaf completed'])
  assert.deepEqual(await find({ task: 'leaf', excludeChildren: true }), ['leaf deferred'])
  assert.deepEqual(await find({ task: 'root' }), [])
})

test('the pg-boss adapter shows neither', async (t) => {
  const boss = await new PgBoss({ url: fixture.server.url }).start()
  t.after(() => boss.stop())
  await boss.createQueue('adapted')
  const id = await boss.send('adapted', {})
  const jobs = [
    await boss.getJobById('adapted', id),
    ...(await boss.findJobs('adapted')),
    ...(await boss.fetch('adapted', { includeMetadata: true }))
  ]
  assert.deepEqual(
    jobs.map((job) => 'task' in job || 'status' in job),
    [false, false, false]
  )
})
