/** The option `openTelemetry`: pg-boss's names for spans and attributes, and its metrics. */

import { clearInterval, setInterval } from 'node:timers'
import { now, until } from '../base/clock.js'
import { VERSION } from '../base/version.js'
import type { Propagator, TracerProvider } from '../tracing/api.js'
import { guarded, registered, type Attributes, type Meter, type MeterProvider, type Observer } from '../tracing/api.js'
import { Instrumentation } from '../tracing/instrumentation.js'
import type { OperationType, Recorder } from '../tracing/operation.js'
import type * as wire from '../wire/generated.js'
import { queueName } from './names.js'
import type { Config } from './validation/config.js'

const SYSTEM = 'pg-boss'
/** The buckets that the messaging conventions recommend, in seconds. */
const BUCKETS = [0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10]
const GAUGE_STATES = ['deferred', 'ready', 'blocked', 'active', 'failed'] as const
/** How long a collection waits for new counts. All of the application's other metrics wait with it. */
const GAUGE_WAIT_MS = 2000

type Instruments = ReturnType<typeof createInstruments>

/** The queues as the gauge last read them. */
interface Observation {
  list: () => Promise<wire.JobQueue[]>
  timer: NodeJS.Timeout
  queues: wire.JobQueue[]
  reading?: Promise<unknown>
}

export class Telemetry implements Recorder {
  readonly tracing: Instrumentation
  readonly #config: Config
  #current: { provider: MeterProvider; instruments: Instruments } | undefined
  #observation: Observation | undefined

  constructor(config: Config) {
    const options = config.openTelemetry ?? {}
    this.#config = config
    this.tracing = new Instrumentation({
      system: SYSTEM,
      enabled: options.enabled !== false,
      propagates: options.propagateContext === true,
      attributes: { 'pgboss.schema': config.schema },
      retryCountAttribute: 'pgboss.job.retry_count',
      linksToParent: false,
      tracerProvider: options.tracerProvider as TracerProvider | undefined,
      propagator: options.propagator as Propagator | undefined,
      recorder: this
    })
  }

  isActive(): boolean {
    return this.#provider() !== undefined
  }

  setDatabase(database: string): void {
    this.tracing.profile.attributes['db.namespace'] = `${database}|${this.#config.schema}`
  }

  record(type: OperationType, attributes: Attributes, seconds: number, count: number): void {
    const instruments = this.#instruments()
    if (!instruments) return
    instruments[type === 'process' ? 'processDuration' : 'operationDuration'].record(seconds, attributes)
    if (count === 0) return
    if (type === 'send') return instruments.sent.add(count, attributes)
    // A job was consumed whether or not its handler failed.
    const consumed = { ...attributes }
    delete consumed['error.type']
    instruments.consumed.add(count, consumed)
  }

  /** Counts a job of `publish` as a send to its queue, which is what it is in pg-boss. */
  countPublished(name: string): void {
    guarded(() => this.#instruments()?.sent.add(1, this.tracing.attributesOf('send', 'send', name)))
  }

  /** Starts reporting `pgboss.queue.jobs`. `list` is called only when the application collects its metrics. */
  observe(list: Observation['list']): void {
    if (!this.tracing.profile.enabled || this.#observation) return
    const gauge = this.#instruments()?.jobs
    // An idle instance would otherwise never notice a provider that is registered after its start.
    const timer = setInterval(() => this.#instruments(), (this.#config.queueCacheIntervalSeconds ?? 60) * 1000)
    this.#observation = { list, timer: timer.unref(), queues: [] }
    guarded(() => gauge?.addCallback(this.#observeQueues))
  }

  stopObserving(): void {
    clearInterval(this.#observation?.timer)
    this.#observation = undefined
    guarded(() => this.#current?.instruments.jobs.removeCallback(this.#observeQueues))
  }

  readonly #observeQueues: Observer = async (result) => {
    const observation = this.#observation
    if (!observation) return
    // While the server is unreachable, the gauge keeps its last values.
    observation.reading ??= observation
      .list()
      .then((queues) => (observation.queues = queues))
      .catch(() => {})
      .finally(() => (observation.reading = undefined))
    await until(now() + GAUGE_WAIT_MS, observation.reading)
    const shared = { 'messaging.system': SYSTEM, ...this.tracing.profile.attributes }
    for (const { id, status } of observation.queues) {
      const attributes = { ...shared, 'messaging.destination.name': queueName(id) }
      for (const state of GAUGE_STATES)
        guarded(() => result.observe(status[`${state}_count`], { ...attributes, 'pgboss.job.state': state }))
    }
  }

  #provider(): MeterProvider | undefined {
    if (!this.tracing.profile.enabled) return undefined
    return (this.#config.openTelemetry?.meterProvider as MeterProvider | undefined) ?? registered()?.metrics
  }

  /** Returns the instruments of the current provider, and moves the gauge to it. */
  #instruments(): Instruments | undefined {
    const provider = this.#provider()
    if (provider !== this.#current?.provider) {
      guarded(() => this.#current?.instruments.jobs.removeCallback(this.#observeQueues))
      const instruments = provider && guarded(() => createInstruments(provider.getMeter(SYSTEM, VERSION)))
      this.#current = provider && instruments && { provider, instruments }
      if (this.#observation) guarded(() => instruments?.jobs.addCallback(this.#observeQueues))
    }
    return this.#current?.instruments
  }
}

function createInstruments(meter: Meter) {
  const histogram = (name: string, description: string) =>
    meter.createHistogram(name, { description, unit: 's', advice: { explicitBucketBoundaries: BUCKETS } })
  const counter = (name: string, description: string) => meter.createCounter(name, { description, unit: '{message}' })
  // Exporters merge instruments of one name only if their descriptions agree, so these are the conventions' own.
  return {
    operationDuration: histogram(
      'messaging.client.operation.duration',
      'Duration of messaging operation initiated by a producer or consumer client.'
    ),
    processDuration: histogram('messaging.process.duration', 'Duration of processing operation.'),
    sent: counter('messaging.client.sent.messages', 'Number of messages producer attempted to send to the broker.'),
    consumed: counter(
      'messaging.client.consumed.messages',
      'Number of messages that were delivered to the application.'
    ),
    jobs: meter.createObservableGauge('pgboss.queue.jobs', { description: 'Jobs in a queue by state.', unit: '{job}' })
  }
}
