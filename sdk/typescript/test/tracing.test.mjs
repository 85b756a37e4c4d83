import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { cpSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { describe, test } from 'node:test'
import { promisify } from 'node:util'
import { propagation, SpanKind, SpanStatusCode, trace } from '@opentelemetry/api'
import { build } from 'esbuild'
import { Millpond, SnoozeError, TerminalError } from 'millpond'

import { withinLimits } from '../dist/tracing/carrier.js'
import { untilState, useClient } from './support/client.mjs'
import { problem, startMock } from './support/mock.mjs'
import { repository, temporaryDirectory } from './support/server.mjs'
import { inSpan, linksOf, pathsOf, registerTelemetry, spanIdOf, traceparentOf } from './support/telemetry.mjs'
import { eventually } from './support/wait.mjs'

const sdk = resolve(import.meta.dirname, '..')
const FOREIGN_SPAN = 'b7ad6b7169203331'
const FOREIGN = { traceparent: `00-0af7651916cd43dd8448eb211c80319c-${FOREIGN_SPAN}-01`, x_ownKey: 'kept' }

describe('tracing', () => {
  const fixture = useClient()
  const { newQueue } = fixture

  test('one trace leads from the send through a retry to the completion', async (t) => {
    const { spans, ended } = registerTelemetry(t)
    const queue = await newQueue()
    const q = queue.name
    const tenants = []
    const handler = async ({ retryCount }) => {
      await inSpan('query', () => {})
      tenants.push(propagation.getActiveBaggage().getEntry('tenant').value)
      if (retryCount === 0) throw new RangeError('no reply from postgres://app:hunter2@db')
    }
    const worker = await inSpan('boot', () => queue.work(handler))
    const { id } = await inSpan('request', () => queue.send({}), { tenant: 'acme' })
    const [complete] = await ended(`complete ${q}`)
    await worker.stop()

    const process = `request > send ${q} > process ${q}`
    const expected = ['boot', 'request', `request > send ${q}`, process, `${process} ! RangeError`]
    expected.push(...[`complete ${q}`, `fail ${q}`, 'query', 'query'].map((name) => `${process} > ${name}`))
    assert.deepEqual([pathsOf(spans()), tenants], [expected, ['acme', 'acme']])
    assert.equal(new Set(spans().map((span) => span.spanContext().traceId)).size, 2)
    const [[send], [first, second]] = [spans(`send ${q}`), spans(`process ${q}`)]
    assert.deepEqual([send.kind, first.kind, complete.kind], [SpanKind.PRODUCER, SpanKind.CONSUMER, SpanKind.CLIENT])
    assert.deepEqual([linksOf(second), send.attributes['messaging.message.id']], [[spanIdOf(send)], id])
    assert.deepEqual(second.attributes, {
      'messaging.system': 'millpond',
      'messaging.operation.name': 'process',
      'messaging.operation.type': 'process',
      'messaging.destination.name': q,
      'messaging.message.id': id,
      'millpond.job.retry_count': 1,
      'server.address': '127.0.0.1',
      'server.port': Number(new URL(fixture.server.url).port)
    })
    const message = 'no reply from postgres://app:[redacted]@db'
    assert.deepEqual(first.status, { code: SpanStatusCode.ERROR, message })
    assert.match(first.events[0].attributes['exception.stacktrace'], /^RangeError: .*\[redacted\]/)
  })

  test('a batch starts a trace with links, and has a span for each kind of settlement', async (t) => {
    const { spans, ended } = registerTelemetry(t)
    const queue = await newQueue()
    const q = queue.name
    await queue.sendAll([{ data: 'ok' }, { data: 'ok' }])
    await Promise.all([queue.send('fail'), queue.send('snooze')])
    const errors = { fail: new TerminalError('no'), snooze: new SnoozeError({ delayMs: 3_600_000 }) }
    const handle = ({ data }) => (errors[data] ? Promise.reject(errors[data]) : undefined)
    const worker = await queue.workBatches((jobs) => Promise.allSettled(jobs.map(handle)), { batchSize: 4 })
    const [process] = await ended(`process ${q}`)
    await worker.stop()
    const settlements = ['complete', 'fail', 'release'].map((name) => `process ${q} > ${name} ${q}`)
    assert.deepEqual(pathsOf(spans()).slice(0, 4), [`process ${q} ! TerminalError`, ...settlements])
    const [all, ...singles] = spans(`send ${q}`).map(spanIdOf)
    assert.deepEqual(linksOf(process), [all, all, ...singles])
    const counts = [process, ...spans(`complete ${q}`)].map((span) => span.attributes['messaging.batch.message_count'])
    assert.deepEqual(counts, [4, 2])
  })

  test('a timeout, a lost lease and a refused send are errors, and a snooze is not', async (t) => {
    const { spans, ended } = registerTelemetry(t)
    const typeOf = async (name) => (await ended(name))[0].attributes['error.type']
    const other = await Millpond.connect({ url: fixture.server.url, tracing: false })
    t.after(() => other.close())
    for (const [handler, options, span, type] of [
      [() => new Promise(() => {}), { timeoutMs: 1 }, 'process', 'handler_timeout'],
      [() => Promise.reject(undefined), {}, 'process', '_OTHER'],
      [() => Promise.reject(new SnoozeError({ delayMs: 3_600_000 })), {}, 'process', undefined],
      [({ queue, id }) => other.jobQueue(queue).complete(id), { onError() {} }, 'complete', 'lease_lost']
    ]) {
      const queue = await newQueue({ retryLimit: 0 })
      await other.jobQueue(queue.name).send({})
      const worker = await queue.work(handler, options)
      assert.equal(await typeOf(`${span} ${queue.name}`), type)
      await worker.stop()
      assert.deepEqual(spans(`send ${queue.name}`), [])
    }
    await assert.rejects(fixture.millpond.jobQueue('absent').send({}))
    assert.equal(await typeOf('send absent'), 'queue_not_found')
  })

  test("a fetch and its settlement are in the caller's trace, with links to the sender", async (t) => {
    const { spans } = registerTelemetry(t)
    const queue = await newQueue()
    const q = queue.name
    await queue.send({})
    await inSpan('poll', async () => {
      const jobs = await queue.fetch()
      await queue.touch(jobs)
      await queue.complete(jobs)
    })
    assert.deepEqual(pathsOf(spans()), ['poll', `poll > complete ${q}`, `poll > receive ${q}`, `send ${q}`])
    for (const name of ['receive', 'complete'])
      assert.deepEqual(linksOf(spans(`${name} ${q}`)[0]), spans(`send ${q}`).map(spanIdOf))
  })

  /** Each sends one job with these options, and has this name as a span. */
  const sendersTo = (millpond, queue) => [
    [`send ${queue.name}`, (options) => queue.send({}, options)],
    [`send ${queue.name}`, (options) => queue.sendAll([{ ...options }])],
    [`flow ${queue.name}`, (options) => millpond.flow([{ ref: 'a', queue: queue.name, ...options }])],
    [`publish ${queue.name}`, (options) => millpond.publish(queue.name, {}, options)],
    [`upsert ${queue.name}`, (options) => queue.updateJobs({ singletonKey: 'k', upsert: true }, { ...options })]
  ]

  test("every kind of send stores its span's context, or else the caller's own", async (t) => {
    const { spans } = registerTelemetry(t)
    const queue = await newQueue()
    await queue.subscribe(queue.name)
    const stored = async () => (await queue.fetch())[0].traceContext
    for (const [name, send] of sendersTo(fixture.millpond, queue)) {
      await send()
      assert.deepEqual(await stored(), { traceparent: traceparentOf(spans(name).at(-1)) })
      await send({ traceContext: FOREIGN })
      const span = spans(name).at(-1)
      assert.deepEqual([await stored(), span.kind, linksOf(span)], [FOREIGN, SpanKind.CLIENT, [FOREIGN_SPAN]])
      await send({ traceContext: {} })
      assert.equal(await stored(), undefined)
      await assert.rejects(send({ traceContext: { baggage: 'x'.repeat(8192) } }), { field: /traceContext/ })
    }
  })

  test('without a provider, only a context that the caller passes is stored', async () => {
    const queue = await newQueue()
    await queue.sendAll([{}, { traceContext: FOREIGN }])
    assert.deepEqual(
      (await queue.fetch({ maxJobs: 2 })).map((job) => job.traceContext),
      [undefined, FOREIGN]
    )
  })

  test('baggage that exceeds the limits is dropped, and the send succeeds', async (t) => {
    const { spans } = registerTelemetry(t)
    const queue = await newQueue()
    const { id } = await inSpan('request', () => queue.send({}), { a: 'x'.repeat(4080), b: 'x'.repeat(4080) })
    const traceparent = traceparentOf(spans(`send ${queue.name}`)[0])
    assert.deepEqual((await queue.getJob(id)).traceContext, { traceparent })
  })

  test('a context is cut to what the server accepts', async () => {
    const queue = await newQueue()
    const { traceparent } = FOREIGN
    const many = (prefix, count) => Object.fromEntries(Array.from({ length: count }, (_, n) => [prefix + n, 'v']))
    const full = { traceparent, baggage: 'x'.repeat(8192 - 'traceparentbaggage'.length - traceparent.length) }
    for (const [given, expected] of [
      [full, full],
      [
        { ...full, k: 'v' },
        { traceparent, k: 'v' }
      ],
      [{ ...many('uberctx-', 16), traceparent }, { traceparent }],
      [
        { ...many('k', 20), traceparent },
        { ...many('k', 15), traceparent }
      ],
      [{ tracestate: 'é'.repeat(4090), traceparent }, { traceparent }],
      [{ ['k'.repeat(65)]: 'v', '': 'v', number: 1, nul: '\0', half: '\ud800' }, undefined]
    ]) {
      const traceContext = withinLimits(given)
      assert.deepEqual(traceContext, expected)
      await queue.send({}, { traceContext })
    }
  })

  test('a job whose context cannot be parsed still runs', async (t) => {
    registerTelemetry(t)
    propagation.disable()
    propagation.setGlobalPropagator({ inject() {}, extract: () => assert.fail('not a context') })
    const queue = await newQueue()
    const { id } = await queue.send({}, { traceContext: FOREIGN })
    await queue.work(() => {})
    await untilState(queue, id, 'completed')
  })

  test("HTTP instrumentation records the application's requests, and none of a worker", async (t) => {
    const queue = await fixture.newQueue({ heartbeatMs: 30_000 })
    const { proxy, proxied } = await fixture.throughProxy(t, queue)
    registerTelemetry(t)
    const recorded = []
    // The channel and the tracer that OpenTelemetry's undici instrumentation uses.
    const instrument = ({ request }) => {
      if (request.origin === proxy.url && trace.getTracer('undici').startSpan('HTTP').isRecording())
        recorded.push(request.path)
    }
    subscribe('undici:request:create', instrument)
    t.after(() => unsubscribe('undici:request:create', instrument))
    const sent = (verb) =>
      eventually(`the worker sends ${verb}`, () => proxy.requests.some(({ verbs }) => verbs.includes(verb)))
    let runs = 0
    const handler = async (_, { progress }) => {
      if (++runs > 1) return proxied.get()
      progress(1)
      await sent('touch')
      throw new SnoozeError({ delayMs: 1, holdQueue: true })
    }
    await inSpan('start-up', () => proxied.work(handler))
    await untilState(queue, (await queue.send({})).id, 'completed')
    await Promise.all(['watch', 'fetch', 'report', 'hold', 'release'].map(sent))
    await proxied.fetch()
    assert.deepEqual(recorded, [`/v1/jobQueues/${queue.name}`, `/v1/jobQueues/${queue.name}:fetch`])
  })

  test('a server that rejects trace_context gets jobs without it', async (t) => {
    registerTelemetry(t)
    const { url, requests } = await startMock(t, ({ body }, response) => {
      const field = body.job ? 'job.trace_context' : 'jobs[0].trace_context'
      if ((body.job ?? body.jobs[0]).trace_context) return problem(response, 400, 'unknown_field', { field })
      return { results: [{ id: 'a', created: true }], ids: [] }
    })
    for (const index of sendersTo({}, {}).keys()) {
      const millpond = await Millpond.connect({ url })
      const [, send] = sendersTo(millpond, millpond.jobQueue('q'))[index]
      await send()
      await send({ traceContext: FOREIGN })
      await millpond.close()
      const traced = requests.splice(0).map(({ body }) => JSON.stringify(body).includes('trace_context'))
      assert.deepEqual(traced, [true, false, false])
    }
  })
})

describe('the OpenTelemetry API as an optional dependency', () => {
  const run = (cwd, ...args) =>
    promisify(execFile)(process.execPath, args, { cwd }).catch((error) => assert.fail(error.stdout + error.stderr))
  const bundle = async (options) => {
    const { warnings } = await build({ bundle: true, platform: 'node', logLevel: 'silent', ...options })
    assert.deepEqual(warnings, [])
  }

  test('the SDK loads, type-checks and bundles without it', async () => {
    const project = temporaryDirectory()
    for (const name of ['dist', 'package.json'])
      cpSync(join(sdk, name), join(project, 'node_modules/millpond', name), { recursive: true })
    mkdirSync(join(project, 'node_modules/@types'))
    const { dependencies } = JSON.parse(readFileSync(join(sdk, 'package.json')))
    for (const name of [...Object.keys(dependencies), '@types/node', '@types/pg'])
      symlinkSync(join(sdk, 'node_modules', name), join(project, 'node_modules', name))
    const source = `
      import { Millpond } from 'millpond'
      import { PgBoss } from 'millpond/pg-boss'
      console.log(typeof Millpond, typeof new PgBoss({ openTelemetry: { propagateContext: true } }))`
    for (const name of ['main.mjs', 'main.mts']) writeFileSync(join(project, name), source)
    await bundle({ entryPoints: [join(project, 'main.mjs')], outfile: join(project, 'bundle.cjs') })
    for (const name of ['main.mjs', 'bundle.cjs']) assert.equal((await run(project, name)).stdout, 'function object\n')
    const options = '--noEmit --strict --skipDefaultLibCheck --module nodenext --target esnext --types node'.split(' ')
    await run(project, join(sdk, 'node_modules/typescript/bin/tsc'), ...options, 'main.mts')
  })

  test("the guide's example prints one trace when it is bundled with the API", async () => {
    const [, contents] = /```js\n(.*?)```/s.exec(readFileSync(join(repository, 'docs/guides/trace-jobs.md'), 'utf8'))
    const project = temporaryDirectory()
    const js = "import { createRequire as load } from 'node:module'; const require = load(import.meta.url);"
    const outfile = join(project, 'main.mjs')
    await bundle({ stdin: { contents, resolveDir: sdk }, format: 'esm', banner: { js }, outfile })
    const { stdout } = await run(project, outfile)
    const values = (field) => [...stdout.matchAll(new RegExp(`^  ${field}: '(.*)'`, 'gm'))].map((match) => match[1])
    const names = ['complete', 'fail', 'process', 'process', 'send'].map((name) => `${name} emails`)
    assert.deepEqual([values('name').sort(), new Set(values('traceId')).size], [names, 1])
  })
})
