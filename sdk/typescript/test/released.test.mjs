// The exports and commands of each release still exist, and the work pool tasks that it stored still run.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { action, mutation, Queue, Workpool } from 'millpond/workpool'
import ts from 'typescript'

import { listCommands, listExports } from '../../../testing/compat/fixtures/record/sdk-exports.mjs'
import { repository, startServer } from './support/server.mjs'
import { eventually } from './support/wait.mjs'

const RELEASES = ['4facaf1', 'db819ce7', '9cddc695', '02ef5819']
const fixture = (commit, name) => readFileSync(join(repository, 'testing/compat/fixtures', commit, name), 'utf8')

test('every released export, member, command and flag still exists', async () => {
  const sdk = join(repository, 'sdk/typescript')
  const current = new Map([...(await listExports(sdk)), ...listCommands(sdk)])
  const lost = []
  for (const line of RELEASES.flatMap((commit) => fixture(commit, 'sdk.txt').trim().split('\n'))) {
    const [, name, members] = /^(.*?):(.*)$/.exec(line)
    if (!current.has(name)) lost.push(name)
    for (const member of members.match(/\S+/g) ?? []) {
      if (current.get(name)?.includes(member) === false) lost.push(`${name}: ${member}`)
    }
  }
  assert.deepEqual(lost, [])
})

/** A program that compiles with 0.2.0. */
const MOCKS = `import { action, mutation, type ActionCtx, type MutationCtx } from 'millpond/workpool'
  declare const sql: MutationCtx['sql']
  const run = async () => null
  const shared = { signal: AbortSignal.abort(), runQuery: run, runMutation: run }
  const mutationCtx: MutationCtx = { ...shared, sql }
  const actionCtx: ActionCtx = { ...shared, runAction: run }
  mutation((ctx: MutationCtx) => ctx.runQuery('f')).handler(mutationCtx, {})
  action((ctx: ActionCtx) => ctx.runAction('f')).handler(actionCtx, {})
  interface OwnCtx extends ActionCtx { scheduler: 'own' }`

test('a typed mock of ctx needs no scheduler, and a handler always has one', () => {
  const source = `${MOCKS}
    import type { WithScheduler, Workpool } from 'millpond/workpool'
    const later = (ctx: WithScheduler<MutationCtx | ActionCtx>) => ctx.scheduler.runAfter(0, 'f')
    mutation(async (ctx) => ctx.scheduler.cancel(await later(ctx)))
    action(async (ctx) => ctx.scheduler.cancel(await later(ctx)))
    declare const workpool: Workpool
    later(workpool.ctx)`
  // A path inside the package can import it by name.
  const file = join(import.meta.dirname, 'mocks.ts')
  const options = { strict: true, skipLibCheck: true, module: ts.ModuleKind.NodeNext }
  const host = ts.createCompilerHost(options)
  host.readFile = (path) => (path === file ? source : ts.sys.readFile(path))
  assert.equal(ts.formatDiagnostics(ts.getPreEmitDiagnostics(ts.createProgram([file], options, host)), host), '')
})

for (const commit of RELEASES) {
  test(`a task that ${commit} enqueued runs and notifies`, (t) => runStoredTask(t, commit))
}

// The fixture's own data would expire on a real clock, so its queues and its task are sent to a new server.
async function runStoredTask(t, commit) {
  const server = await startServer()
  let workpool
  t.after(async () => {
    await workpool?.stop()
    await server.stop()
  })
  async function post(path, body) {
    const headers = { 'content-type': 'application/json' }
    const response = await fetch(server.url + path, { method: 'POST', headers, body: JSON.stringify(body) })
    assert.equal(response.status, 200, await response.text())
  }
  const { calls } = JSON.parse(fixture(commit, 'sqlite.json'))
  for (const name of ['workpool~failures', 'pool~done', 'pool']) {
    const { spec } = calls.find(({ path }) => path === `/v1/jobQueues/${name}`).response
    await post(`/v1/jobQueues?queue_id=${name}`, spec)
  }
  const jobs = calls.map(({ response }) => response).filter(({ queue, state }) => queue === 'pool' && state)
  const [pending, completed, failed] = ['created', 'completed', 'failed'].map((state) =>
    jobs.find((job) => job.state === state)
  )
  for (const [job, verb] of [
    [completed, 'complete'],
    [failed, 'fail']
  ]) {
    await post('/v1/jobQueues/pool:send', { jobs: [{ id: job.id, data: job.data, retry_limit: 0 }] })
    await post('/v1/jobQueues/pool:fetch', {})
    await post(`/v1/jobQueues/pool:${verb}`, { jobs: [{ id: job.id }], output: job.output })
  }
  const { id, data, on_complete } = pending
  await post('/v1/jobQueues/pool:send', { jobs: [{ id, data, on_complete }] })

  const reports = []
  const functions = {
    double: action((_, { n }) => n * 2),
    report: mutation((_, args) => void reports.push(args))
  }
  workpool = await Workpool.connect({ url: server.url, functions, log() {} })
  const status = (job) => new Queue('pool').status(workpool.ctx, job.id)
  assert.deepEqual(await status(completed), { state: 'success', attempts: 1, returnValue: 2 })
  assert.deepEqual(await status(failed), { state: 'failed', attempts: 1, error: 'exploded' })
  workpool.start()
  await eventually('onComplete has run', () => reports.length > 0)
  const result = { kind: 'success', returnValue: 42 }
  assert.deepEqual(reports, [{ workId: pending.id, context: { order: 7 }, result }])
}
