import assert from 'node:assert/strict'
import { test } from 'node:test'
import { action, mutation, query, Queue, Workpool } from 'millpond/workpool'

import { query as runSql } from '../support/postgres.mjs'
import { fail, gate, HOUR_MS, notes, setUp } from './support.mjs'

const insert = (ctx, note) => ctx.sql`insert into notes values (${note})`

export function sqlTests(store) {
  test('writes commit with the task and roll back with its failure', async (t) => {
    const { workpool, ctx, until } = await setUp(t, store, {
      write: mutation(async (ctx, { note, throws }) => {
        await insert(ctx, note)
        return throws ? fail('no') : ctx.sql.query('select current_setting($1) as level', ['transaction_isolation'])
      })
    })
    workpool.start()
    const queue = new Queue('q')
    const args = [{ note: "commit '); --" }, { note: 'commit undone', throws: true }]
    const [kept, undone] = await queue.enqueueMutationBatch(ctx, 'write', args)
    assert.deepEqual((await until(queue, kept, 'success')).returnValue, [{ level: 'serializable' }])
    await until(queue, undone, 'failed')
    assert.deepEqual(await notes(store, 'commit'), [args[0].note])
  })

  test('conflicts rerun a mutation without using an attempt, even if it catches them', async (t) => {
    await runSql(store.databaseUrl, 'create table counter as select 0 as n')
    const bothRead = gate()
    let runs = 0
    const { workpool, ctx, until } = await setUp(t, store, {
      increment: mutation(async (ctx) => {
        const [{ n }] = await ctx.sql`select n from counter`
        if (++runs === 2) bothRead.open()
        await bothRead
        await ctx.sql`update counter set n = ${n + 1}`.catch(() => {})
      })
    })
    workpool.start()
    const queue = new Queue('q')
    const ids = await queue.enqueueMutationBatch(ctx, 'increment', Array(20).fill({}))
    await workpool.run('increment')
    for (const id of ids) assert.equal((await until(queue, id, 'success')).attempts, 1)
    assert.deepEqual(await runSql(store.databaseUrl, 'select n from counter'), [{ n: 21 }])
    assert.ok(runs > 21)
  })

  test('nested calls share one connection, with a savepoint each', async (t) => {
    const functions = {
      count: query(async (ctx, { n }) => (await ctx.sql`select from notes where note like ${`nested ${n} %`}`).length),
      inner: mutation(async (ctx, { note, twice }) => {
        await insert(ctx, note)
        if (twice) await insert(ctx, note)
      }),
      outer: mutation(async (ctx, { n }) => {
        await Promise.allSettled([
          ctx.runMutation('inner', { note: `nested ${n} undone`, twice: true }),
          ctx.runMutation('inner', { note: `nested ${n} inner` })
        ])
        const seen = await ctx.runQuery('count', { n })
        await insert(ctx, `nested ${n} outer`)
        return seen
      }),
      all: action((ctx) => Promise.all([1, 2].map((n) => ctx.runMutation('outer', { n }))))
    }
    const { workpool } = await setUp(t, store, functions, { databaseConnections: 1 })
    assert.deepEqual(await workpool.run('all'), [1, 1])
    const expected = ['nested 1 inner', 'nested 1 outer', 'nested 2 inner', 'nested 2 outer']
    assert.deepEqual(await notes(store, 'nested'), expected)
  })

  test('misuse of ctx.sql fails clearly and commits nothing', async (t) => {
    const { workpool } = await setUp(t, store, {
      query: query((ctx) => insert(ctx, 'misuse')),
      nestedQuery: mutation((ctx) => ctx.runQuery('query')),
      string: mutation((ctx) => ctx.sql('select 1')),
      commit: mutation((ctx) => insert(ctx, 'misuse').then(() => ctx.sql`commit`)),
      script: mutation((ctx, { text }) => insert(ctx, 'misuse').then(() => ctx.sql.query(text))),
      swallow: mutation(async (ctx) => {
        await insert(ctx, 'misuse')
        await new Queue('q').enqueueAction(ctx, 'f')
        await ctx.sql`select 1 / 0`.catch(() => {})
      })
    })
    await assert.rejects(workpool.run('query'), /read-only transaction/)
    await assert.rejects(workpool.run('nestedQuery'), /read-only transaction/)
    await assert.rejects(workpool.run('string'), /template tag/)
    await assert.rejects(workpool.run('commit'), /cannot begin or end a transaction/)
    await assert.rejects(workpool.run('script', { text: 'select 1; commit' }), /multiple commands/)
    await assert.rejects(workpool.run('script', { text: '-- a\n/* b */ commit' }), /cannot begin or end/)
    await assert.rejects(workpool.run('swallow'), /a statement of the mutation failed/)
    assert.deepEqual(await notes(store, 'misuse'), [])
  })

  test('a mutation commits after its lease was renewed during the transaction', async (t) => {
    const [written, finish] = [gate(), gate()]
    const { workpool, ctx, millpond, until } = await setUp(t, store, {
      slow: mutation((ctx) =>
        insert(ctx, 'renewed')
          .then(written.open)
          .then(() => finish)
      )
    })
    workpool.start()
    const queue = new Queue('q')
    const id = await queue.enqueueMutation(ctx, 'slow')
    await written
    await millpond.jobQueue('q').touch(id)
    finish.open()
    await until(queue, id, 'success')
    assert.deepEqual(await notes(store, 'renewed'), ['renewed'])
  })

  test('a lost database connection reruns a mutation without using an attempt', async (t) => {
    let runs = 0
    const { workpool, ctx, until, lines } = await setUp(t, store, {
      write: mutation(async (ctx) => {
        await insert(ctx, 'disconnected')
        if (++runs === 1) await ctx.sql`select pg_terminate_backend(pg_backend_pid())`
      })
    })
    workpool.start()
    const queue = new Queue('q', { sweepMs: 1000 })
    assert.equal((await until(queue, await queue.enqueueMutation(ctx, 'write'), 'success')).attempts, 1)
    assert.deepEqual(await notes(store, 'disconnected'), ['disconnected'])
    assert.match(lines[0], /was interrupted: terminating connection/)
  })

  test('a mutation whose lease is overdue in SQL renews it and runs again without using an attempt', async (t) => {
    let runs = 0
    // Only in its own environment: the server's commits for the tests beside it expect no other writer.
    const backdate = `update millpond.delivery set due_at = 1
      where state = 2 and environment = (select number from millpond.environment where name = $1)`
    const { workpool, ctx, until, lines, environment } = await setUp(t, store, {
      write: mutation(async (ctx) => {
        // The stored deadline is in the past after an outage, until the server writes the lease again.
        if (++runs === 1) await runSql(store.databaseUrl, backdate, [environment])
        await insert(ctx, 'overdue')
      })
    })
    workpool.start()
    const queue = new Queue('q', { sweepMs: HOUR_MS })
    assert.equal((await until(queue, await queue.enqueueMutation(ctx, 'write'), 'success')).attempts, 1)
    assert.deepEqual([runs, await notes(store, 'overdue'), lines], [2, ['overdue'], []])
  })

  test('a mutation may enqueue more than fits into one request', async (t) => {
    const args = Array(18).fill('x'.repeat(990_000))
    const { workpool, counts } = await setUp(t, store, {
      fill: mutation((ctx) => new Queue('q').enqueueActionBatch(ctx, 'f', args))
    })
    await workpool.run('fill')
    assert.equal((await counts('q')).totalCount, 18)
  })

  test("a database that is not the server's is refused", async () => {
    const options = { url: store.server.url, databaseUrl: store.cluster.url }
    await assert.rejects(Workpool.connect(options), { field: 'databaseUrl' })
  })
}
