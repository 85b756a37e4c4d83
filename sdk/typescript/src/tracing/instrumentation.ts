/**
 * Creates the spans of OpenTelemetry's messaging conventions. Their names are spelled out here, because they are not
 * stable yet. Until the application registers a provider, each call only runs its callback.
 */

import { VERSION } from '../base/version.js'
import type { Traceable } from '../wire/parts.js'
import type { TraceContext } from '../wire/types.js'
import type { Attributes, Context, Link, Propagator, Tracer, TracerProvider } from './api.js'
import { activeContext, GETTER, guarded, registered, ROOT_CONTEXT, SETTER, SPAN_KIND, spanOf, withSpan } from './api.js'
import { withinLimits } from './carrier.js'
import { jobAttributes, Operation, type OperationType, type Recorder } from './operation.js'

/** What differs between the native client and the pg-boss adapter. */
export interface Profile {
  /** The `messaging.system`, and the name of the tracer. */
  system: string
  enabled: boolean
  /** Whether a send stores its context with its jobs. */
  propagates: boolean
  /** The attributes of every span. */
  attributes: Attributes
  retryCountAttribute: string
  /** Whether the span that processes a single job links to its parent too. */
  linksToParent: boolean
  /** Default: the global one. */
  tracerProvider?: TracerProvider
  /** Default: the global one. */
  propagator?: Propagator
  recorder?: Recorder
}

export interface TracedJob {
  id: string
  retryCount?: number
  traceContext?: TraceContext
}

export interface Send<Result> {
  name: string
  destination: string | undefined
  /** The jobs to send. Those with a context of their own keep it, and the span links to it. */
  jobs: readonly Traceable[]
  /** Returns the IDs of the jobs that were created or changed. The span of a single job has its ID. */
  idsOf?(result: Result): readonly string[]
  /** Returns the number of sent jobs, where only the response tells. Default: that of `jobs`. */
  countOf?(result: Result): number
}

interface Start {
  kind: number
  parent?: Context
  details?: Attributes
  links?: Link[]
}

export class Instrumentation {
  readonly profile: Profile
  #tracer: { provider: TracerProvider; tracer: Tracer } | undefined

  constructor(profile: Profile) {
    this.profile = profile
  }

  get isActive(): boolean {
    const { enabled, tracerProvider, recorder } = this.profile
    if (!enabled) return false
    return !!(tracerProvider ?? registered()?.trace ?? this.#propagator() ?? recorder?.isActive())
  }

  /** Runs a call that creates jobs. `run` receives the context to store with them. */
  send<Result>(send: Send<Result>, run: (carrier?: TraceContext) => Promise<Result>): Promise<Result> {
    if (!this.isActive) return run()
    const { jobs } = send
    const given = jobs.flatMap((job) => (job.trace_context ? [{ traceContext: job.trace_context }] : []))
    const operation = this.#start('send', send.name, send.destination, {
      // A producer's span is the one whose context the jobs carry.
      kind: given.length > 0 && given.length === jobs.length ? SPAN_KIND.client : SPAN_KIND.producer,
      details: jobs.length > 1 ? { 'messaging.batch.message_count': jobs.length } : undefined,
      links: this.#links(given)
    })
    if (!send.countOf) operation.count = jobs.length
    return operation.run(
      () => run(this.#inject(operation.context)),
      (result) => {
        const ids = send.idsOf?.(result) ?? []
        operation.count = send.countOf?.(result) ?? jobs.length
        if (operation.count === 1 && ids.length === 1) operation.describe({ 'messaging.message.id': ids[0] })
      }
    )
  }

  /** Runs a fetch that the application made itself. A worker's fetches have no span, since most find nothing. */
  receive<Result>(queue: string, run: () => Promise<Result>, jobsOf: (result: Result) => TracedJob[]): Promise<Result> {
    if (!this.isActive) return run()
    const operation = this.#start('receive', 'receive', queue, { kind: SPAN_KIND.client })
    return operation.run(run, (result) => {
      const jobs = jobsOf(result)
      operation.count = jobs.length
      operation.describe(jobAttributes(jobs), this.#links(jobs))
    })
  }

  /** Runs a call that ends jobs or their attempts. */
  settle<Result>(name: string, queue: string, jobs: readonly TracedJob[], run: () => Promise<Result>): Promise<Result> {
    return this.isActive ? this.startSettle(name, queue, jobs).run(run) : run()
  }

  startSettle(name: string, queue: string, jobs: readonly TracedJob[], parent?: Context): Operation {
    const links = parent ? [] : this.#links(jobs)
    return this.#start('settle', name, queue, { kind: SPAN_KIND.client, parent, details: jobAttributes(jobs), links })
  }

  /**
   * Starts the span of a handler. One job continues its sender's trace, and a batch starts a trace with links. The
   * active context is never the parent: it is that of whatever started the worker.
   */
  startProcess(queue: string, jobs: readonly TracedJob[]): Operation {
    const { retryCountAttribute, linksToParent } = this.profile
    const single = jobs.length === 1 ? jobs[0] : undefined
    const operation = this.#start('process', 'process', queue, {
      kind: SPAN_KIND.consumer,
      parent: this.#extract(single?.traceContext),
      details: { ...jobAttributes(jobs), ...(single && { [retryCountAttribute]: single.retryCount }) },
      links: single && !linksToParent ? [] : this.#links(jobs)
    })
    operation.count = jobs.length
    return operation
  }

  /** Starts the span of a job's step. It is not a messaging operation, so it has no measurements. */
  startStep(name: string, occurrence: number, parent: Context): Operation {
    const attributes = { 'millpond.step.name': name, 'millpond.step.occurrence': occurrence }
    const options = { kind: SPAN_KIND.internal, links: [], attributes }
    const span = guarded(() => this.#currentTracer()?.startSpan(`step ${name}`, options, parent))
    const context = span && guarded(() => withSpan(parent, span))
    return new Operation(context ?? parent, span, attributes)
  }

  /** Returns the attributes that a span and its measurements share. */
  attributesOf(type: OperationType, name: string, destination: string | undefined): Attributes {
    return {
      'messaging.system': this.profile.system,
      'messaging.operation.name': name,
      'messaging.operation.type': type,
      ...(destination && { 'messaging.destination.name': destination }),
      ...this.profile.attributes
    }
  }

  #start(type: OperationType, name: string, destination: string | undefined, start: Start): Operation {
    const { kind, parent = activeContext(), details, links = [] } = start
    const attributes = this.attributesOf(type, name, destination)
    const options = { kind, links, attributes: { ...attributes, ...details } }
    const spanName = destination ? `${name} ${destination}` : name
    const span = guarded(() => this.#currentTracer()?.startSpan(spanName, options, parent))
    const context = span && guarded(() => withSpan(parent, span))
    return new Operation(context ?? parent, span, attributes, this.profile.recorder)
  }

  #currentTracer(): Tracer | undefined {
    const provider = this.profile.tracerProvider ?? registered()?.trace
    if (provider !== this.#tracer?.provider)
      this.#tracer = provider && { provider, tracer: provider.getTracer(this.profile.system, VERSION) }
    return this.#tracer?.tracer
  }

  #propagator(): Propagator | undefined {
    return this.profile.propagator ?? registered()?.propagation
  }

  #inject(context: Context): TraceContext | undefined {
    if (!this.profile.propagates) return undefined
    const carrier = {}
    guarded(() => this.#propagator()?.inject(context, carrier, SETTER))
    return withinLimits(carrier)
  }

  #extract(carrier: TraceContext | undefined): Context {
    return guarded(() => carrier && this.#propagator()?.extract(ROOT_CONTEXT, carrier, GETTER)) ?? ROOT_CONTEXT
  }

  /** Returns a link to the sender of each job that has a context. */
  #links(jobs: readonly Pick<TracedJob, 'traceContext'>[]): Link[] {
    return jobs.flatMap(({ traceContext }) => {
      const context = guarded(() => spanOf(this.#extract(traceContext))?.spanContext())
      return context ? [{ context }] : []
    })
  }
}
