// Tests examples/workflow and its guide. scripts/soak/workflow starts this file.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import pg from 'pg'

import { startMock } from '../../support/mock.mjs'
import { blocks } from '../../support/page.mjs'
import { freePort, query, startPostgres } from '../../support/postgres.mjs'
import { repository } from '../../support/server.mjs'
import { eventually } from '../../support/wait.mjs'
import { build, buildNext, deploy, example, project, shell, startServices, tryIt } from './deployment.mjs'

const guide = readFileSync(join(repository, 'docs/guides/run-vercel-workflows.md'), 'utf8')
const [workflowBlock, nitroBlock, nextBlock] = blocks(guide, 'ts')
const { dependencies } = JSON.parse(readFileSync(join(example, 'package.json'), 'utf8'))
const HEARTBEAT_MS = 10_000
const STEPS = ['first', 'second', 'third']

let postgres
before(async () => {
  await build()
  postgres = await startPostgres()
})
after(() => postgres?.stop())

const completed = (result) => ({ status: 'completed', result })
const jobsOf = ({ queue }, filter) => Array.fromAsync(queue.findJobs(filter))
const retriesOf = async (app) => (await jobsOf(app)).reduce((sum, job) => sum + job.retryCount, 0)
/** A replay that sees a step running in another job enqueues a *backstop*, for 860 s later. */
const isCompletedOrBackstop = ({ state, dedupKey }) => state === 'completed' || dedupKey?.includes(':backstop:')
const untilIdle = (app) =>
  eventually('no job is due', async () => (await jobsOf(app, { states: ['ready', 'active'] })).length === 0)

/** Returns a `respond` that holds the first visit of a step until `release` is called. */
function hold(step) {
  const { promise, resolve } = Promise.withResolvers()
  return { respond: ({ name, count }) => (name === step && count === 1 ? promise : undefined), release: resolve }
}

/** Waits until a run has nothing left but the job that ends its sleep. */
async function untilAsleep(app) {
  await app.replicaIn('first')
  await eventually('the run sleeps', async () => (await jobsOf(app, { states: ['deferred'] })).length > 0)
  await untilIdle(app)
}

/** Makes the one deferred job due now, and returns its ID. */
async function wakeUp(app) {
  const jobs = await jobsOf(app, { states: ['deferred'] })
  assert.equal(jobs.length, 1)
  await app.queue.updateJobs({ id: jobs[0].id }, { delayMs: 0 })
  return jobs[0].id
}

/** Returns the variables that preload a file of this folder into a replica. */
const preload = (app, file) => ({ NODE_OPTIONS: `${app.env.NODE_OPTIONS} --import=${import.meta.resolve(file)}` })

/** Ends a replica's connections. PostgreSQL would finish a statement that it has received from a killed one. */
function disconnect(app, { port }) {
  const terminate = 'select pg_terminate_backend(pid, 60000) from pg_stat_activity where application_name = $1'
  return query(app.databaseUrl, terminate, [`replica ${port}`])
}

/** Makes every insert of an event of this type wait, except the first `allowed`, until `unblock` is called. */
async function blockEvents(t, { databaseUrl }, type, allowed = 0) {
  const client = new pg.Client(databaseUrl)
  await client.connect()
  t.after(() => client.end())
  await client.query(`
    select pg_advisory_lock(1, 1);
    create function block() returns trigger language plpgsql as 'begin
      if (select count(*) from workflow.workflow_events where type = new.type) >= ${allowed} then
        perform pg_advisory_xact_lock_shared(1, 1);
      end if;
      return new;
    end';
    create trigger block before insert on workflow.workflow_events
      for each row when (new.type = '${type}') execute function block()`)
  const waiters = `select pid, application_name from pg_stat_activity
    where datname = current_database() and wait_event = 'advisory' and query like 'insert%'`
  return {
    waiter: () => eventually(`${type} is inserted`, async () => (await client.query(waiters)).rows[0]),
    unblock: () => client.query('select pg_advisory_unlock(1, 1)')
  }
}

test('the example type-checks, and the guide shows its code and versions', async () => {
  await shell('npm run check')
  assert.equal(blocks(guide, 'ts').length, 3)
  for (const block of [workflowBlock, nitroBlock]) {
    const [, file, code] = /^\/\/ (.*?)\n(.*)/s.exec(block)
    assert.ok(readFileSync(join(example, file), 'utf8').includes(code), `${file} differs from the guide`)
  }
  for (const name of ['workflow', '@workflow/world-postgres']) {
    assert.ok(guide.replaceAll('\n', ' ').includes(`\`${name}\` ${dependencies[name]}`), name)
  }
})

test("the world passes Workflow's conformance suite", async (t) => {
  const services = await startServices(t, postgres)
  await shell('npm test -- --reporter=default --reporter=json --outputFile=report.json', services.env)
  const { numPassedTests, numTotalTests } = JSON.parse(readFileSync(join(project, 'report.json'), 'utf8'))
  assert.deepEqual([numPassedTests, numTotalTests], [12, 12])
  assert.ok((await jobsOf(services)).length >= numTotalTests)
  console.log(`soak: workflow ${dependencies.workflow} on Node ${process.version}, ${numPassedTests} conformance cases`)
})

describe('with two replicas', { concurrency: 3 }, () => {
  test("the README's run completes on the second replica", async (t) => {
    const app = await deploy(t, postgres)
    const [first, second] = app.replicas
    const script = tryIt.replace(':3000/', `:${first.port}/`).replace(':3001/', `:${second.port}/`)
    const [run, runId] = (await shell(`${script}echo; echo $RUN`)).split('\n')
    assert.match(run, /"status":\s*"(pending|running|completed)"/)
    await first.stop('SIGKILL')
    assert.deepEqual(await app.outcomeOf(runId), completed('onboarded ada@example.com'))
  })

  test('a run survives SIGKILL in a step, and repeats only that step', async (t) => {
    const app = await deploy(t, postgres, hold('second'))
    const runId = await app.call('start', 'steps')
    await (await app.replicaIn('second')).stop('SIGKILL')
    const killedAt = performance.now()
    assert.deepEqual(await app.outcomeOf(runId), completed(STEPS))
    assert.deepEqual(app.visited(), ['first', 'second', 'second', 'third'])
    console.log(`soak: a run completed ${Math.round((performance.now() - killedAt) / 1000)} s after SIGKILL in a step`)
  })

  test('a run survives SIGKILL in parallel steps', async (t) => {
    const names = [...'abcdefgh']
    const app = await deploy(t, postgres, hold('h'))
    const runId = await app.call('start', 'parallel', names)
    await (await app.replicaIn('h')).stop('SIGKILL')
    assert.deepEqual(await app.outcomeOf(runId), completed(names))
  })

  test('a run survives SIGKILL in a step of one branch, after another branch has ended a step', async (t) => {
    const holds = Object.fromEntries(['d', 'e', 'f', 'd2'].map((name) => [name, hold(name)]))
    const respond = (visit) => holds[visit.name]?.respond(visit)
    const names = [...'abcdef']
    const app = await deploy(t, postgres, { respond, replicaCount: 1 })
    const untilActive = (count) =>
      eventually(`${count} jobs run`, async () => (await jobsOf(app, { states: ['active'] })).length === count)
    const runId = await app.call('start', 'branches', names)
    for (const name of ['c2', 'd', 'e', 'f']) await app.replicaIn(name)
    await untilActive(3)
    holds.d.release()
    const replica = await app.replicaIn('d2')
    await untilActive(3)
    holds.e.release()
    await untilActive(2)
    await replica.stop('SIGKILL')
    await app.addReplica()
    assert.deepEqual(await app.outcomeOf(runId), completed(names.map((name) => `${name}2`)))
  })

  test('a sleep that ends while every replica is dead continues on a new one', async (t) => {
    const app = await deploy(t, postgres)
    const runId = await app.call('start', 'nap', '1h')
    await untilAsleep(app)
    await Promise.all(app.replicas.map((replica) => replica.stop('SIGKILL')))
    await wakeUp(app)
    await app.addReplica(preload(app, './clock-ahead.mjs'))
    assert.deepEqual(await app.outcomeOf(runId), completed(['first', 'second']))
  })

  test('a sleep whose job runs early gets a new one', async (t) => {
    const app = await deploy(t, postgres, { replicaCount: 1 })
    const runId = await app.call('start', 'nap', '1h')
    await untilAsleep(app)
    const early = await wakeUp(app)
    await eventually('the job completes', async () => (await app.queue.getJob(early)).state === 'completed')
    await app.replicas[0].stop('SIGKILL')
    await wakeUp(app)
    await app.addReplica(preload(app, './clock-ahead.mjs'))
    assert.deepEqual(await app.outcomeOf(runId), completed(['first', 'second']))
  })

  for (const [type, workflow, argument, result] of [
    ['step_created', 'parallel', [...'abcde'], [...'abcde']],
    ['step_completed', 'nap', '1s', ['first', 'second']],
    ['wait_created', 'nap', '1s', ['first', 'second']],
    ['wait_completed', 'nap', '1s', ['first', 'second']]
  ]) {
    test(`a run survives SIGKILL just before ${type} is logged`, async (t) => {
      const app = await deploy(t, postgres)
      const events = await blockEvents(t, app, type)
      const runId = await app.call('start', workflow, argument)
      const { application_name: name } = await events.waiter()
      const replica = app.replicas.find(({ port }) => name === `replica ${port}`)
      await replica.stop('SIGKILL')
      await disconnect(app, replica)
      await events.unblock()
      assert.deepEqual(await app.outcomeOf(runId), completed(result))
    })
  }

  for (const signal of ['SIGKILL', 'SIGTERM']) {
    test(`a step that is logged but not enqueued at ${signal} runs once`, async (t) => {
      // The retry of the first step has its own job, which goes on to create the others.
      const respond = ({ name, count }) => (name === 'first' && count === 1 ? { error: 'busy' } : undefined)
      const names = [...'abcde']
      const app = await deploy(t, postgres, { respond, replicaCount: 1 })
      const [replica] = app.replicas
      const events = await blockEvents(t, app, 'step_created', 2)
      const runId = await app.call('start', 'fanOut', names)
      await events.waiter()
      replica.stop(signal)
      await eventually('the job is returned', async () => (await jobsOf(app, { states: ['active'] })).length === 0)
      await replica.stop('SIGKILL')
      await disconnect(app, replica)
      await events.unblock()
      await app.addReplica()
      assert.deepEqual(await app.outcomeOf(runId), completed(names))
      await eventually('the replays end', async () => (await jobsOf(app)).every(isCompletedOrBackstop))
      assert.deepEqual(app.visited().sort(), [...names, 'first', 'first'])
      assert.equal(await retriesOf(app), signal === 'SIGKILL' ? 1 : 0)
    })
  }

  test('a run survives a dropped connection while it logs an event', async (t) => {
    const app = await deploy(t, postgres, { replicaCount: 1 })
    const events = await blockEvents(t, app, 'wait_completed')
    const runId = await app.call('start', 'nap', '1s')
    await query(app.databaseUrl, 'select pg_terminate_backend($1, 60000)', [(await events.waiter()).pid])
    await events.unblock()
    assert.deepEqual(await app.outcomeOf(runId), completed(['first', 'second']))
  })

  test('a run survives a dropped connection while it reads its events', async (t) => {
    const step = hold('second')
    const app = await deploy(t, postgres, { ...step, replicaCount: 1 })
    const runId = await app.call('start', 'steps')
    await app.replicaIn('second')
    // Only the next read fails, because a sequence is not rolled back.
    await query(
      app.databaseUrl,
      `create sequence reads;
      create function drop_once() returns boolean language sql as $$
        select case when current_query() not like 'select%' then true
          when nextval('reads') > 1 then true else pg_terminate_backend(pg_backend_pid()) end $$;
      alter table workflow.workflow_events rename to stored_events;
      create view workflow.workflow_events as select * from workflow.stored_events where drop_once()`
    )
    step.release()
    assert.deepEqual(await app.outcomeOf(runId), completed(STEPS))
    assert.deepEqual([app.visited(), await retriesOf(app)], [STEPS, 1])
  })

  test('a dropped connection is replaced even if its transaction has not begun', async (t) => {
    const app = await deploy(t, postgres, { replicaCount: 0 })
    const replica = await app.addReplica({ ...preload(app, './drop-begin.mjs'), WORKFLOW_POSTGRES_MAX_POOL_SIZE: '1' })
    const runId = await app.call('start', 'steps')
    await app.replicaIn('third')
    assert.deepEqual(await app.outcomeOf(runId), completed(STEPS))
    assert.match(replica.output(), /dropped at begin/)
  })

  test('runs and open streams continue after PostgreSQL restarts', async (t) => {
    const restarted = await startPostgres()
    const step = hold('first')
    const app = await deploy(t, restarted, { ...step, replicaCount: 1 }).finally(() => t.after(() => restarted.stop()))
    const [replica] = app.replicas
    const runId = await app.call('start', 'streamed')
    const chunks = app.call('read', runId)
    await app.replicaIn('first')
    await eventually('the stream is open', () => replica.output().includes('read before'))
    const started = restarted.restart('SIGINT', 2000)
    await eventually('PostgreSQL stops', () => query(app.databaseUrl, 'select').then(() => false, Boolean))
    step.release()
    await started
    assert.deepEqual(await app.outcomeOf(runId), { status: 'completed' })
    await eventually('the stream continues', () => replica.output().includes('read after'))
    assert.deepEqual(await chunks, ['before', 'after'])
    for (const startIndex of [1, -1]) assert.deepEqual(await app.call('read', runId, startIndex), ['after'])
    const listeners = "select from pg_stat_activity where query ilike 'listen workflow_event_chunk'"
    await eventually('the replica listens again', async () => (await query(app.databaseUrl, listeners)).length === 1)
    assert.deepEqual(await replica.stop('SIGTERM'), [0, null])
  })

  test("a run survives SIGKILL of Millpond's server, and repeats no step", async (t) => {
    const step = hold('first')
    const app = await deploy(t, postgres, step)
    const runId = await app.call('start', 'nap', '1s')
    await app.replicaIn('first')
    await app.server.stop('SIGKILL')
    step.release()
    const sleeps = () => query(app.databaseUrl, 'select from workflow.workflow_waits')
    await eventually('the run needs to enqueue its sleep', async () => (await sleeps()).length > 0)
    await app.server.restart()
    assert.deepEqual(await app.outcomeOf(runId), completed(['first', 'second']))
    assert.deepEqual(app.visited(), ['first', 'second'])
  })

  test('a step that blocks the event loop for longer than the lease runs once', async (t) => {
    const respond = ({ name }) => (name === 'second' ? { blockMs: 2.5 * HEARTBEAT_MS } : undefined)
    const app = await deploy(t, postgres, { respond })
    const runId = await app.call('start', 'steps')
    await app.replicaIn('third')
    assert.deepEqual(await app.outcomeOf(runId), completed(STEPS))
    assert.deepEqual([app.visited(), await retriesOf(app)], [STEPS, 0])
  })

  test('a failing step is retried up to its limit, without using attempts of its job', async (t) => {
    const respond = ({ name, count }) => (name === 'broken' || count < 4 ? { error: 'busy' } : undefined)
    const app = await deploy(t, postgres, { respond })
    assert.deepEqual(await app.outcomeOf(await app.call('start', 'parallel', ['flaky'])), completed(['flaky']))
    assert.deepEqual(await app.outcomeOf(await app.call('start', 'parallel', ['broken'])), { status: 'failed' })
    assert.deepEqual(app.visited(), [...Array(4).fill('flaky'), ...Array(4).fill('broken')])
    assert.equal(await retriesOf(app), 0)
  })

  test('after SIGTERM, a replica finishes its step', async (t) => {
    const step = hold('second')
    const app = await deploy(t, postgres, step)
    const runId = await app.call('start', 'steps')
    const replica = await app.replicaIn('second')
    const exited = replica.stop('SIGTERM')
    await eventually('the replica is stopping', () => replica.output().includes('Stopping server'))
    step.release()
    assert.deepEqual(await exited, [0, null])
    assert.deepEqual(await app.outcomeOf(runId), completed(STEPS))
    assert.deepEqual([app.visited(), await retriesOf(app)], [STEPS, 0])
  })

  test('a step that outlasts the shutdown moves to the other replica, and earlier steps do not repeat', async (t) => {
    const app = await deploy(t, postgres, hold('second'))
    const runId = await app.call('start', 'steps')
    assert.deepEqual(await (await app.replicaIn('second')).stop('SIGTERM'), [0, null])
    assert.deepEqual(await app.outcomeOf(runId), completed(STEPS))
    assert.deepEqual([app.visited(), await retriesOf(app)], [['first', 'second', 'second', 'third'], 0])
  })

  test('hooks, races, health checks and binary arguments work', async (t) => {
    const app = await deploy(t, postgres, hold('slow'))
    const runId = await app.call('start', 'hooked', 'token')
    await eventually('the hook is resumed', () => app.call('resume', 'token', 'approved').catch(() => false))
    assert.deepEqual(await app.outcomeOf(runId), completed('approved'))
    assert.deepEqual(await app.outcomeOf(await app.call('start', 'race')), completed('timeout'))
    assert.equal((await app.call('health', 'workflow', 120_000)).healthy, true)
    // This version has no step route.
    assert.equal((await app.call('health', 'step', 1)).healthy, false)
    const [failed] = await eventually('the health check fails', async () => {
      const jobs = await jobsOf(app, { states: ['failed'] })
      return jobs.length > 0 && jobs
    })
    assert.equal(failed.retryCount, 0)
    assert.equal(await app.call('echoBytes', 2.75 * 2 ** 20), true)
    await assert.rejects(app.call('echoBytes', 3.25 * 2 ** 20), /4194304|4 MiB/)
  })

  test('concurrent runs execute each step once', async (t) => {
    const app = await deploy(t, postgres)
    const runs = Array.from({ length: 40 }, (_, run) => [...'abcde'].map((step) => step + run))
    const runIds = await Promise.all(runs.map((names) => app.call('start', 'parallel', names)))
    for (const [index, runId] of runIds.entries()) assert.deepEqual(await app.outcomeOf(runId), completed(runs[index]))
    assert.deepEqual(app.visited().sort(), runs.flat().sort())
  })

  test('a starting replica enqueues nothing, and requeue.ts enqueues a sleep only if its job is missing', async (t) => {
    const app = await deploy(t, postgres, { replicaCount: 1 })
    const runId = await app.call('start', 'nap', '1h')
    await untilAsleep(app)
    await app.replicas[0].stop('SIGKILL')
    await app.addReplica()
    // Only a worker that has started passes a health check.
    assert.equal((await app.call('health', 'workflow', 120_000)).healthy, true)
    assert.equal((await jobsOf(app)).filter(({ data }) => data.body.includes(runId)).length, 2)

    const [requeue] = blocks(guide, 'sh')
    for (const step of ['with its job', 'without it']) {
      await shell(requeue, app.env)
      await untilIdle(app)
      const sleeps = await jobsOf(app, { states: ['deferred'] })
      assert.equal(sleeps.length, 1, step)
      await app.queue.deleteJobs([sleeps[0].id])
    }
    assert.deepEqual(app.visited(), ['first'])
  })

  test('a route that is not listening uses no attempt, and one that fails is retried', async (t) => {
    const app = await deploy(t, postgres, { replicaCount: 0 })
    const early = await app.addReplica({ WORKFLOW_LOCAL_BASE_URL: `http://127.0.0.1:${await freePort()}` })
    const runId = await app.call('start', 'steps')
    await eventually('two deliveries are refused', () => early.output().split('Nothing listens').length > 2)
    await early.stop('SIGTERM')
    assert.equal(await retriesOf(app), 0)

    const route = await startMock(t, (_, response) => void response.writeHead(500).end('broken'))
    const failing = await app.addReplica({ WORKFLOW_LOCAL_BASE_URL: route.url })
    await eventually('the job is retried', () => route.requests.length > 1)
    await failing.stop('SIGTERM')
    await app.addReplica()
    assert.deepEqual(await app.outcomeOf(runId), completed(STEPS))
  })

  test('a run whose deliveries are used up fails instead of staying stuck', async (t) => {
    const app = await deploy(t, postgres, { ...hold('first'), replicaCount: 0 })
    const limit = { WORKFLOW_MAX_QUEUE_DELIVERIES: '2' }
    await app.addReplica(limit)
    await app.addReplica(limit)
    const runId = await app.call('start', 'steps')
    await (await app.replicaIn('first')).stop('SIGKILL')
    assert.deepEqual(await app.outcomeOf(runId), { status: 'failed' })
  })
})

test('in Next.js, set up by the guide, a run survives SIGKILL in a step', async (t) => {
  const app = await deploy(t, postgres, { ...hold('second'), command: await buildNext(nextBlock) })
  const runId = await app.call('start', 'steps')
  await (await app.replicaIn('second')).stop('SIGKILL')
  assert.deepEqual(await app.outcomeOf(runId), completed(STEPS))
  assert.deepEqual(app.visited(), ['first', 'second', 'second', 'third'])
  console.log('soak: a run in Next.js survived SIGKILL')
})
