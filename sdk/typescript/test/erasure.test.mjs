// Plants two tenants' secrets wherever a job's data is stored or copied, and erases one tenant as the guide says.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { transform } from 'esbuild'
import { Millpond } from 'millpond'

import { untilState } from './support/client.mjs'
import { startSecuredServer } from './support/keys.mjs'
import { blocks } from './support/page.mjs'
import { query, startPostgres } from './support/postgres.mjs'
import { binary, repository, temporaryDirectory } from './support/server.mjs'
import { DEADLINE_MS, eventually } from './support/wait.mjs'

const PLACES = 'active batch chunk error final flow input large log outcome progress result schedule signal sql step'

function declareTasks(app) {
  const handler = app.task('cleanup')
  const options = { retryLimit: 0, logFailures: false, deadLetter: 'dead', onComplete: 'done', onFailure: handler }
  const echo = app.task('echo', options, ({ secret, place }) => `${secret}-${place}`)
  const unworked = app.task('unworked', options)
  const order = app.task('order', options, async ({ secret, fails, waits }, job) => {
    job.log(`${secret}-log`)
    job.progress(`${secret}-progress`)
    job.emit(`${secret}-chunk`)
    await job.step('step', () => `${secret}-step`)
    await job.receiveSignal('go', { timeoutMs: DEADLINE_MS })
    await job.callAll('echo', [echo.prepare({ secret, place: 'outcome' }), echo.prepare({ secret, place: 'outcome' })])
    if (waits) await job.call('unworked', unworked.prepare({ secret }))
    if (fails) throw new Error(`${secret}-error`)
    return `${secret}-result`
  })
  return { echo, unworked, order }
}

async function plant(app, { echo, unworked, order }, databaseUrl, tenant) {
  const secret = `secret-of-${tenant}`
  const own = { group: { id: tenant } }
  async function start(input) {
    const job = await order.enqueue({ secret, note: `${secret}-input`, ...input }, own)
    await job.sendSignal('go', `${secret}-signal`)
    await job.sendSignal('unread', `${secret}-signal`).catch(({ code }) => assert.equal(code, 'invalid_state'))
    return job
  }
  await (await start({ large: `${secret}-large `.repeat(20_000) })).result()
  await untilState(order.queue, (await start({ fails: true })).id, 'failed')
  const waiting = await start({ waits: true })
  await eventually('the call waits', async () => (await waiting.get()).waitingFor?.name === 'unworked')

  const echoed = (place) => echo.prepare({ secret, place }, own)
  await (await app.sendBatch([echoed('batch')], { final: echoed('final') })).result()
  await app.sendBatch([unworked.prepare({ secret }, own)], { name: `${secret}-batch`, final: echoed('final') })
  const parent = { ...own, ref: 'parent', queue: 'unworked', data: `${secret}-flow` }
  await app.flow([parent, { ...parent, ref: 'child', queue: 'echo', dependsOn: ['parent'], onParentFailure: 'cancel' }])
  await unworked.enqueue(`${secret}-active`, { ...own, priority: 1 })
  await unworked.queue.fetch()
  await unworked.queue.schedule('0 0 29 2 *', { key: tenant, job: { ...own, data: `${secret}-schedule` } })
  await query(databaseUrl, "select millpond.send_job('unworked', $1, $2)", [`"${secret}-sql"`, own])
}

/** Returns the lines of an export, with their payloads decoded. */
function exportedLines(databaseUrl) {
  const file = join(temporaryDirectory(), 'export.jsonl')
  execFileSync(binary, ['export', '--database-url', databaseUrl, '--to', file], { stdio: 'pipe' })
  return readFileSync(file, 'utf8')
    .replace(/"data":"([\w+/=]+)"/g, (_, data) => atob(data))
    .split('\n')
}

test("an export has nothing of an erased tenant's, and all of another's", { timeout: DEADLINE_MS }, async (t) => {
  const postgres = await startPostgres()
  const server = await startSecuredServer({ databaseUrl: postgres.url })
  const app = new Millpond({ url: server.url, apiKey: server.adminKey })
  const apiKey = await server.createKey({ scopes: ['events:read', 'events:write'] })
  const eraser = new Millpond({ url: server.url, apiKey })
  t.after(async () => {
    await Promise.all([app.close(), eraser.close()])
    await server.stop()
    await postgres.stop()
  })
  const page = readFileSync(join(repository, 'docs/guides/erase-a-tenant.md'), 'utf8')
  const { code } = await transform(blocks(page, 'ts')[0], { loader: 'ts' })
  const { eraseTenant } = await import(`data:text/javascript,${encodeURIComponent(code)}`)
  const tasks = declareTasks(app)
  await app.work()
  // The erased tenant comes last, so that it has each queue's latest failure.
  for (const tenant of ['globex', 'acme']) await plant(app, tasks, postgres.url, tenant)

  await eraseTenant(eraser, 'acme')

  // The server removes the outcomes of calls in the background.
  const lines = await eventually('the export lacks the tenant', () => {
    const exported = exportedLines(postgres.url)
    return !exported.some((line) => line.includes('acme')) && exported
  })
  const kept = new Set(lines.join().match(/(?<=secret-of-globex-)[a-z]+/g))
  const lost = PLACES.split(' ').filter((place) => !kept.has(place))
  assert.deepEqual(lost, [])
})
