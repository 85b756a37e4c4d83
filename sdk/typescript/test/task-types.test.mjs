import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import ts from 'typescript'

const SOURCE = `import { Millpond, type JobHandle } from 'millpond'
  import { z } from 'zod'
  type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false
  declare function is<A>(): <B>(value: B, ...same: Same<A, B> extends true ? [] : [never]) => void
  const app = new Millpond({ dataDir: 'data' })

  const schema = z.object({ to: z.string(), at: z.string().transform((text) => new Date(text)) })
  const welcome = app.task('welcome', { schema }, async ({ at }, job) => ({ at, ids: [job.id], days: [at] }))
  const count = app.task('count', { retryLimit: 1 }, (input: { n: number; unit?: string }, job) => input.n)
  const tick = app.task('tick', async (_, job) => is<Record<string, number>>()(await job.parentOutputs(count)))
  const remote = app.task<{ id: number }, string>('remote')
  interface Tree { children: Tree[]; extra: unknown; loose: any; note?: string }
  type Value = string | Value[] | { [key: string]: Value }
  app.task('tree', (tree: Tree) => tree).enqueue({ children: [], extra: 1, loose: 1 })
  app.task('value', (value: Value) => value).enqueue(['a'])
  app.task('poll', { schedule: { intervalMs: 1000 }, retryOn: Error, noRetryOn: [TypeError, z.ZodError] }, () => {})
  app.task('unknown', (value: unknown) => value).enqueue()
  app.task('steps', async (_, job) => {
    is<{ at: string }>()(await job.step('a', async () => ({ at: new Date() })))
    is<string>()(await job.step('b', ({ idempotencyKey }) => idempotencyKey))
    is<Date>()((await job.waitForSignal('c', { schema, timeoutMs: 1 })).at)
    is<number>()(await job.waitForSignal<number>('d'))
  }).run(undefined, { signals: { d: 1 } })
  const repaired: JobHandle<number> = count.job('id')
  count.job('id').retry({ fromStep: 'a', input: { n: 1 }, discard: ['b'] })
  // @ts-expect-error
  count.job('id').retry({ input: { n: '1' } })
  // @ts-expect-error
  count.job('id').retry({ input: { n: 1, units: 'm' } })
  const mixed = [count.job('id')]
  mixed.push(app.task('length', (text: string) => text.length).job('id'))
  for (const handle of [count.job('id'), welcome.job('id')]) handle.retry({ discardSteps: true })
  const order = app.workflow('order', { schema, version: 2, errors: { Zod: z.ZodError } }, async ({ at }, job) => {
    const row = { at, id: 1n, tags: new Set([at]), url: new URL('a://b'), bytes: new Uint8Array(), save() {} }
    const restored = await job.step('a', async () => row, { retryDelayMs: 1 })
    const kept: { at: Date; id: bigint; tags: Set<Date>; url: string; bytes: Uint8Array } = restored
    // @ts-expect-error
    restored.save()
    is<number>()(await (await job.step('b', () => count.enqueue({ n: job.version }))).result())
    is<void>()(await job.step('c', () => new Response(), { discardResult: true }))
    // @ts-expect-error
    await job.sleep('d', 1)
    return job.call('e', count.prepare({ n: 1 }))
  })
  order.enqueue({ to: '', at: '' }).then(async (handle) => (await handle.retry({ steps: ['a'] })) && is<number>()(await handle.result()))
  app.workflow('plain', (input: { n: number }, job) => job.step('a', () => input.n)).run({ n: 1 }, { version: 1 })
  // @ts-expect-error
  app.workflow('listed', { errors: [Error] }, () => {})
  const declared = app.task<typeof schema, number>('declared', { schema })
  declared.implement({ concurrency: 2, schedule: { intervalMs: 1000, overlap: 'skip' } }, ({ at }, job) => at.getTime())
  const annotated: import('millpond').Task<{ to: string; at: string }, number> = declared
  remote.implement(async ({ id }, job) => { is<number>()(id); return job.task ?? job.queue })
  app.workflow('shared', { schema, signals: { paid: schema } }).implement(async ({ at }, job) => {
    is<Date>()(await job.step('a', () => at))
    is<Date>()((await job.receiveSignal('paid')).at)
  })
  // @ts-expect-error
  declared.implement(() => 'text')
  // @ts-expect-error
  remote.implement((input: { id: string }) => input.id)
  // @ts-expect-error
  declared.implement({ retryLimit: 1 }, () => 1)
  const signalled = app.task('signalled', { schema, signals: { paid: schema } }, async (_, job) => {
    is<Date>()((await job.receiveSignal('paid')).at)
    // @ts-expect-error
    await job.receiveSignal('payed')
    const first = await job.race({ paid: job.receiveSignal('paid'), late: job.sleepFor('late', 1) })
    if (first.key === 'paid') is<Date>()(first.value.at)
    const untyped: import('millpond').TaskJob = job
    is<number | string>()(await job.race([untyped.receiveSignal<number>('a'), job.step('b', () => String(1), { retries: 1 })]))
    is<unknown>()(await untyped.receiveSignal('a'))
  })
  const anyHandle: import('millpond').JobHandle = signalled.job('')
  app.work({ tasks: [signalled] })
  signalled.job('').sendSignal('paid', { to: '', at: '' })
  // @ts-expect-error
  signalled.job('').sendSignal('paid', 1)
  app.jobQueue('steps').work((_, { sleep }) => sleep('a', new Date()))
  app.task('calls', async (_, job) => {
    is<string>()((await job.call('a', welcome.prepare({ to: '', at: '' }), { timeoutMs: 1 })).at)
    is<unknown>()(await job.call('b', { queue: 'a', data: 1 }))
    is<[number, string]>()(await job.callAll('c', [count.prepare({ n: 1 }), remote.prepare({ id: 1 })]))
    is<number[]>()(await job.callAll('d', [1].map((n) => count.prepare({ n })), { detached: true }))
    const [outcome] = await job.callAll('e', [remote.prepare({ id: 1 })], { settled: true })
    is<string | number>()(outcome.status === 'fulfilled' ? outcome.value : outcome.reason.index)
    is<string | undefined>()(job.failure?.error.message)
    // @ts-expect-error
    await job.call('f', count)
    // @ts-expect-error
    await job.call('g', await count.enqueue({ n: 1 }))
  })
  const down: import('millpond').Task<number, number> = app.task('down', async (n: number, job) =>
    n && (await job.call('next', down.prepare(n - 1))))
  app.jobQueue('calls').work(async (_, { call }) => is<number>()(await call('a', down.prepare(1))))
  app.task('same', { schema, onFailure: welcome }, ({ at }) => is<Date>()(at))
  app.task('wider', { onFailure: count }, (input: { n: number; more: 1 }, job) => {}).enqueue({ n: 1, more: 1 })
  app.task('inputless', { schema, onFailure: tick }, () => {})
  app.task('named', { onFailure: 'count' }, () => {})
  declare const shared: import('millpond').TaskOptions<z.input<typeof schema>>
  const loose: import('millpond').TaskOptions = shared
  app.task('shared', { ...shared, schema }, () => {})
  // @ts-expect-error
  app.task('other', { schema, onFailure: count }, () => {})
  // @ts-expect-error
  app.task('narrower', { onFailure: count }, (input: { n?: number }, job) => {})

  interface Doc { tokens: number }
  declare function summarize(doc: Doc, job: import('millpond').TaskJob): Promise<string>
  const limit: import('millpond').Limit = app.limit('model', { max: 90_000, perMs: 60_000 })
  type Summarize = import('millpond').Task<Doc, string>
  app.task('one', { limit: app.limit('one', { groupConcurrency: 1 }), delayMs: 1, deleteFailedAfterMs: 0 })
    .on('started', ({ job }) => is<string>()(job.id))
  app.limit('both', { max: 1, perMs: 1000, concurrency: 1 })
  // @ts-expect-error
  app.limit('none', {})
  // @ts-expect-error
  app.limit('half', { concurrency: 1, perGroup: true })
  const priced = app.task('a', { limit, cost: (doc) => doc.tokens, defaultCost: 1000, circuitBreaker: true }, summarize)
  const inline = app.task('b', { limit, cost: (doc) => doc.tokens }, (doc: Doc, job) => job.id)
  is<Summarize>()(priced)
  is<Summarize>()(inline)
  app.task('c', { schema, limit: 'model', cost: ({ at }) => at.getTime() }, ({ at }) => is<Date>()(at))
  app.task<Doc>('d', { limit, cost: (doc) => (is<Doc>()(doc), 1) }).enqueue({ tokens: 1 }, { cost: 2 })
  // @ts-expect-error
  app.task('e', { limit, cost: (doc) => doc.words }, summarize)
  // @ts-expect-error
  app.task('f', { limit, cost: (text: string) => 1 }, summarize)
  // @ts-expect-error
  app.task('g', { limit, cost: 5 }, summarize)
  declare const edge: import('millpond/edge').Millpond
  edge.task<Doc>('a', { limit: edge.limit('model', limit.options), cost: (doc) => doc.tokens })

  export async function main() {
    is<{ at: string; ids: string[]; days: string[] }>()(await (await welcome.enqueue({ to: '', at: '' })).result())
    is<Date>()((await welcome.run({ to: '', at: '' })).at)
    is<string>()(await (await remote.enqueue({ id: 1 }, { priority: 1 })).result())
    const pair = await app.enqueueAll([count.prepare({ n: 1 }), remote.prepare({ id: 1 })])
    is<[JobHandle<number>, JobHandle<string>]>()(pair)
    is<JobHandle<number>[]>()(await app.enqueueAll([1].map((n) => count.prepare({ n }))))
    const flow = app.flow()
    const parent = flow.add('a', count.prepare({ n: 1 }))
    flow.add('b', tick.prepare(), { dependsOn: [parent] })
    is<number>()(await parent.result())
    is<Record<'a', string>>()(await app.flow([{ ref: 'a', queue: 'a' }]))
    await tick.enqueue()
    const batch = await app.sendBatch([tick.prepare(), { queue: 'a', data: 1 }], { final: count.prepare({ n: 1 }) })
    is<number>()(await batch.result())
    is<unknown>()(await (await app.createBatch({ final: { queue: 'a' } })).result())
    await tick.run(undefined, { batch: { counts: (await batch.status()).counts } })
    const untyped: import('millpond').JobQueue = app.jobQueue<{ n: number }, string>('typed')
    await app.work({ tasks: [welcome, 'count'] })
  }

  // @ts-expect-error
  welcome.enqueue({ to: 1, at: '' })
  // @ts-expect-error
  count.enqueue()
  // @ts-expect-error
  count.prepare({ n: '1' })
  // @ts-expect-error
  tick.enqueue({ priority: 1 })
  // @ts-expect-error
  app.task('date', (input: { at: Date }) => input.at.getTime())
  // @ts-expect-error
  app.task('dates', {}, (input: { at?: Date[] }, job) => job.id)
  // @ts-expect-error
  app.task('zone', { schedule: { intervalMs: 1000, timeZone: 'UTC' } }, () => {})
  // @ts-expect-error
  app.task('option', { retries: 1 }, () => {})
  // @ts-expect-error
  app.task('schedule', { schema, schedule: { expression: '', input: { to: 1 } } }, () => {})`

test("a task's types are inferred, follow JSON, and refuse a wrong payload", () => {
  // A path inside the package can import it by name.
  const file = join(import.meta.dirname, 'tasks.ts')
  const options = { strict: true, skipLibCheck: true, module: ts.ModuleKind.NodeNext, types: ['node'] }
  const host = ts.createCompilerHost(options)
  host.readFile = (path) => (path === file ? SOURCE : ts.sys.readFile(path))
  assert.equal(ts.formatDiagnostics(ts.getPreEmitDiagnostics(ts.createProgram([file], options, host)), host), '')
})
