// Drives examples/regions. scripts/soak/regions sets MILLPOND_TEST_ALL_OUTAGES, which gives every region every outage.

import assert from 'node:assert/strict'
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { Millpond } from 'millpond'

import { query } from '../support/postgres.mjs'
import { repository } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { startExample } from './example.mjs'
import { Load } from './load.mjs'
import { NODE_PROJECT, startSenders } from './senders.mjs'

const IS_FULL = Boolean(process.env.MILLPOND_TEST_ALL_OUTAGES)
const INTERVAL_MS = IS_FULL ? 30 : 80
/** The full run defers more messages in each outage than a neighbour relocates at once. */
const DEFERRED_PER_KIND = IS_FULL ? 15 : 1

let example

async function request(url, init = {}) {
  const headers = { authorization: `Bearer ${example.ADMIN_KEY}`, 'content-type': 'application/json', ...init.headers }
  const response = await fetch(url, { ...init, headers })
  const text = await response.text()
  assert.ok(response.ok, `${url}: ${text}`)
  return text
}

/** Returns the name of each message in a region's database, whichever environment or queue it is in. */
async function storedIn({ databaseUrl }) {
  const rows = await query(databaseUrl, 'select data from millpond.message')
  return rows.map(({ data }) => /"name": ?"(.+?)"/.exec(data)[1]).sort()
}

async function deliveredBy({ id }) {
  const url = `${example.QUEUE}/r/${id}/api/v3/topic/orders/consumer/audit`
  const headers = { accept: 'application/x-ndjson', 'vqs-max-messages': 10, 'vqs-visibility-timeout-seconds': 3600 }
  const lines = []
  for (let text; (text = await request(url, { method: 'POST', headers }));) lines.push(...text.trim().split('\n'))
  return lines.map((line) => JSON.parse(atob(JSON.parse(line).body)).name).sort()
}

async function holdsNothing(region) {
  const { regions } = JSON.parse(await request(`${region.url}/v1/regions`))
  assert.deepEqual(
    regions.filter((each) => Number(each.refused_count) > 0),
    []
  )
  return regions.every((each) => each.state === 'local' || (each.state === 'up' && Number(each.deferred_count) === 0))
}

async function outage(load, region, action, part) {
  await load.until(region, 'stored')
  const first = load.messages.length
  await example.type(`${action} ${region.id} ${part}`)
  await Promise.all([load.until(region, 'deferred', DEFERRED_PER_KIND), load.until(region.neighbour, 'stored')])
  await example.type(`start ${region.id} ${part}`)
  if (part === 'server') return
  // A server that has only lost its database passes its sends on, so none fails.
  const sent = load.messages.slice(first).filter((message) => message.region === region)
  await eventually('the sends of the outage end', () => sent.every(({ outcome, error }) => outcome || error))
  assert.ifError(sent.find(({ error }) => error)?.error)
}

/** Kills the neighbour after the region has stored relocated messages, and before the neighbour has deleted them. */
async function killDuringRelocation(load, region) {
  const { neighbour } = region
  const sql = (text) => query(neighbour.databaseUrl, text)
  await load.until(region, 'stored')
  await example.type(`kill ${region.id} server`)
  await load.until(region, 'deferred', DEFERRED_PER_KIND)
  await sql(`
    create function stall() returns trigger language plpgsql as 'begin perform pg_sleep(3600); return old; end';
    create trigger stall before delete on millpond.message
      for each row when (position('"${region.id} ' in old.data) > 0) execute function stall()`)
  await example.type(`start ${region.id} server`)
  await eventually('the neighbour tries to delete a relocated message', async () => {
    return (await sql("select from pg_stat_activity where wait_event = 'PgSleep'")).length > 0
  })
  await example.type(`kill ${neighbour.id} server`)
  await sql(`
    select pg_terminate_backend(pid) from pg_stat_activity where backend_type = 'client backend' and pid <> pg_backend_pid();
    drop function stall cascade`)
  const held = new Set(await storedIn(neighbour))
  const isInBoth = (name) => name.startsWith(region.id) && held.has(name)
  assert.ok((await storedIn(region)).some(isInBoth), 'the relocation was interrupted')
  await example.type(`start ${neighbour.id} server`)
}

async function assertStoredOnce(load, region) {
  const stored = await storedIn(region)
  const sent = load.messages.filter((message) => message.region === region)
  const [storedNames, sentNames] = [new Set(stored), new Set(sent.map(({ name }) => name))]
  const faults = {
    lost: sent.filter(({ name, outcome }) => outcome && !storedNames.has(name)).map(({ name }) => name),
    repeated: stored.filter((name, index) => name === stored[index - 1]),
    foreign: stored.filter((name) => !sentNames.has(name))
  }
  assert.deepEqual(faults, { lost: [], repeated: [], foreign: [] })
  assert.deepEqual(await deliveredBy(region), stored)
}

describe('the example of three regions', () => {
  before(async () => (example = await startExample()))
  after(() => example?.interrupt())

  test("every acknowledged send of Vercel's SDKs is stored once, in its own region", async (t) => {
    const { regions } = example
    const ended = new AbortController()
    t.after(() => ended.abort())
    t.after(() => t.passed === false && console.log(example.logs()))
    const load = new Load(regions, startSenders(t, example), INTERVAL_MS, ended.signal)
    if (IS_FULL) {
      for (const region of regions) {
        for (const action of ['stop', 'kill']) {
          for (const part of ['database', 'server']) await outage(load, region, action, part)
        }
        await killDuringRelocation(load, region)
      }
    } else {
      // The kill comes first, so that its leases expire during the other outages.
      await killDuringRelocation(load, regions[1])
      await outage(load, regions[0], 'stop', 'database')
      await outage(load, regions[0], 'stop', 'server')
    }
    await load.finish()
    for (const region of regions) await eventually(`${region.id} holds nothing`, () => holdsNothing(region))
    for (const region of regions) await assertStoredOnce(load, region)
    const count = (outcome) => load.messages.filter((message) => message.outcome === outcome).length
    if (IS_FULL)
      console.log(`soak: ${count('stored')} stored, ${count('deferred')} deferred, ${count(undefined)} failed`)
  })

  test("Millpond's SDK sends, works and awaits a job through another region", async (t) => {
    const [home] = example.regions
    const app = await Millpond.connect({ url: `${home.neighbour.url}/r/${home.id}`, apiKey: example.APP_KEY })
    t.after(() => app.close())
    const queue = app.jobQueue('far')
    await queue.create()
    await queue.work(({ data }) => data.length)
    const { id } = await queue.send('x'.repeat(200_000))
    assert.equal(await queue.result(id), 200_000)
    await request(`${home.url}/v1/jobQueues/far/jobs/${id}`)
    await assert.rejects(request(`${home.neighbour.url}/v1/jobQueues/far`), /queue_not_found/)
  })

  test('an app with the preload fetches and acks a push in the region that pushed it', async (t) => {
    const [, home] = example.regions
    const child = fork(join(NODE_PROJECT, 'unmodified.mjs'), {
      execArgv: ['--import', join(repository, 'sdk/vercel-preload/millpond-vercel.mjs')],
      // The app's own region is the default, iad1.
      env: { MILLPOND_VERCEL_URL: `${home.neighbour.url}/r/{region}`, MILLPOND_API_KEY: example.APP_KEY }
    })
    t.after(() => child.kill('SIGKILL'))
    const [{ port }] = await once(child, 'message')
    const events = []
    child.on('message', (event) => events.push(event))
    const post = (path, body) =>
      request(`${home.neighbour.url}/r/${home.id}${path}`, { method: 'POST', body: JSON.stringify(body) })
    await post('/v1/triggers', { topic: 'pushed', group: 'app', target: `http://127.0.0.1:${port}` })
    // The larger payload is not inline, so the app fetches it.
    for (const size of [1, 300_000]) await post('/api/v3/topic/pushed', { text: 'x'.repeat(size) })
    await eventually('the app has responded twice', () => events.filter(({ replied }) => replied).length === 2)
    assert.deepEqual(events.flatMap(({ order }) => order?.text.length ?? []).sort(), [1, 300_000])
    for (const { messageId } of events.filter(({ order }) => order)) {
      const url = `${home.url}/api/v3/topic/pushed/consumer/app/id/${messageId}`
      const headers = { authorization: `Bearer ${example.APP_KEY}`, accept: 'multipart/mixed' }
      assert.equal((await fetch(url, { method: 'POST', headers })).status, 410)
    }
  })

  test('Ctrl-C stops the processes and deletes the data', async () => {
    assert.equal(await example.interrupt(), 0)
    assert.ok(!existsSync(example.directory))
    await assert.rejects(fetch(example.QUEUE))
    for (const { url, databaseUrl } of example.regions) {
      await assert.rejects(fetch(url))
      await assert.rejects(query(databaseUrl, 'select'), { code: 'ECONNREFUSED' })
    }
  })
})
