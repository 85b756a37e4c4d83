// Sends to several queues, when a response is lost or the server is older.

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { test } from 'node:test'
import { Millpond } from 'millpond'
import { PgBoss } from 'millpond/pg-boss'

import { collect, useClient } from './support/client.mjs'
import { startProxy } from './support/proxy.mjs'

const fixture = useClient()
const publishCount = ({ requests }) => requests.filter(({ url }) => url.endsWith(':publish')).length
const idsIn = async (queue) => (await collect(queue.findJobs())).map(({ id }) => id)

/** Returns a client behind a proxy, and two queues that subscribe to `event`. */
async function setUp(t, event) {
  t.after(() => app.close())
  const proxy = await startProxy(t, fixture.server.url)
  const app = new Millpond({ url: proxy.url })
  const queues = ['a', 'b'].map((suffix) => app.jobQueue(`${event}-${suffix}`))
  for (const queue of queues) await queue.create().then(() => queue.subscribe(event))
  return { proxy, app, queues }
}

function loseOnce(proxy, verb, then = () => {}) {
  proxy.drop = ({ url }) => {
    if (!url.endsWith(verb)) return false
    proxy.drop = () => false
    then()
    return true
  }
}

test('a publish whose response is lost stores one job in each queue, with its own ID', async (t) => {
  const { proxy, app, queues } = await setUp(t, 'lost')
  loseOnce(proxy, ':publish')
  const results = await app.publish('lost')
  const ids = (await Promise.all(queues.map(idsIn))).flat()
  assert.deepEqual(
    results,
    queues.map(({ name }, index) => ({ queue: name, id: ids[index], created: true }))
  )
  assert.equal(new Set(ids).size, 2)
  assert.equal(publishCount(proxy), 2)
})

test("pg-boss's publish is stored once if its response is lost", async (t) => {
  t.after(() => boss.stop())
  const proxy = await startProxy(t, fixture.server.url)
  const boss = await new PgBoss({ url: proxy.url }).start()
  await boss.createQueue('q')
  await boss.subscribe('lost', 'q')
  loseOnce(proxy, ':publish')
  await boss.publish('lost')
  assert.deepEqual([publishCount(proxy), (await boss.findJobs('q')).length], [2, 1])
})

test('an older server gets a publish without a seed, unless a newer one may have stored it', async (t) => {
  const { proxy, app, queues } = await setUp(t, 'older')
  loseOnce(proxy, ':publish', () => (proxy.lacks = 'id_seed'))
  await assert.rejects(app.publish('older'), { effect: 'unknown' })
  assert.equal((await app.publish('older')).length, 2)
  loseOnce(proxy, ':publish')
  await assert.rejects(app.publish('older'), { code: 'connection_lost', effect: 'unknown' })
  assert.equal((await idsIn(queues[0])).length, 3)
})

test('a flow of tasks whose response is lost is stored once', async (t) => {
  const { proxy, app } = await setUp(t, 'flow')
  const task = app.task('flowing', () => {})
  const flow = app.flow()
  const { id } = flow.add('only', task.prepare())
  loseOnce(proxy, ':flow')
  await flow.enqueue()
  assert.deepEqual(await idsIn(task.queue), [id])

  const named = app.flow()
  named.add('first', task.prepare(undefined, { id: randomUUID() }))
  named.add('second', task.prepare())
  loseOnce(proxy, ':flow')
  await named.enqueue()
  assert.equal((await idsIn(task.queue)).length, 3)
})

test('a flow conflicts with an earlier job of its ID, however that is written', async () => {
  const task = fixture.millpond.task('taken', () => {})
  const { id } = await task.enqueue()
  const flow = fixture.millpond.flow()
  flow.add('again', task.prepare(undefined, { id: id.replaceAll('-', '') }))
  await assert.rejects(flow.enqueue(), { code: 'job_conflict' })
})
