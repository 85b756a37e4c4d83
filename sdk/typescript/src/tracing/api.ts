/**
 * The part of the OpenTelemetry API that the SDK uses. `@opentelemetry/api` is never imported: every copy of it keeps
 * the registered providers under one global symbol, and reading that works without the package and in any bundle.
 */

import { messageOf } from '../base/errors.js'
import type { TraceContext } from '../wire/types.js'

export type Attributes = Record<string, string | number | undefined>

export interface Context {
  getValue(key: symbol): unknown
  setValue(key: symbol, value: unknown): Context
  deleteValue(key: symbol): Context
}

export interface SpanContext {
  traceId: string
  spanId: string
}

export interface Link {
  context: SpanContext
}

export interface Span {
  spanContext(): SpanContext
  setAttributes(attributes: Attributes): unknown
  /** Since version 1.9 of the API. */
  addLinks?(links: Link[]): unknown
  recordException(exception: object): void
  setStatus(status: { code: number; message?: string }): unknown
  end(): void
}

export interface Tracer {
  startSpan(name: string, options: { kind: number; attributes: Attributes; links: Link[] }, parent: Context): Span
}

export interface TracerProvider {
  getTracer(name: string, version: string): Tracer
}

export interface Propagator {
  inject(context: Context, carrier: TraceContext, setter: typeof SETTER): void
  extract(context: Context, carrier: TraceContext, getter: typeof GETTER): Context
}

export type Observer = (result: { observe(value: number, attributes: Attributes): void }) => Promise<void>

export interface Meter {
  createHistogram(name: string, options: object): { record(value: number, attributes: Attributes): void }
  createCounter(name: string, options: object): { add(value: number, attributes: Attributes): void }
  createObservableGauge(
    name: string,
    options: object
  ): { addCallback(observer: Observer): void; removeCallback(observer: Observer): void }
}

export interface MeterProvider {
  getMeter(name: string, version: string): Meter
}

interface Registry {
  trace?: TracerProvider
  metrics?: MeterProvider
  propagation?: Propagator
  context?: { active(): Context; with<T>(context: Context, run: () => T): T }
}

export const SPAN_KIND = { internal: 0, client: 2, producer: 3, consumer: 4 }
export const STATUS_ERROR = 2

const REGISTRY = Symbol.for('opentelemetry.js.api.1')
const SPAN = Symbol.for('OpenTelemetry Context Key SPAN')
const SUPPRESS_TRACING = Symbol.for('OpenTelemetry SDK Context Key SUPPRESS_TRACING')

export const SETTER = {
  set(carrier: TraceContext, key: string, value: string): void {
    carrier[key] = value
  }
}

export const GETTER = {
  keys: (carrier: TraceContext): string[] => Object.keys(carrier),
  get: (carrier: TraceContext, key: string): string | undefined => carrier[key]
}

export const ROOT_CONTEXT = contextOf(new Map())
const UNTRACED_CONTEXT = ROOT_CONTEXT.setValue(SUPPRESS_TRACING, true)

/** Returns what the application has registered so far. It can register at any time, so do not keep the result. */
export function registered(): Registry | undefined {
  return (globalThis as { [REGISTRY]?: Registry })[REGISTRY]
}

let hasWarned = false

/** Calls the application's telemetry, whose errors must not change an outcome. Returns undefined if it throws. */
export function guarded<T>(call: () => T): T | undefined {
  try {
    return call()
  } catch (error) {
    if (!hasWarned) process.emitWarning(`Millpond ignores this and later OpenTelemetry errors: ${messageOf(error)}`)
    hasWarned = true
    return undefined
  }
}

export function activeContext(): Context {
  return guarded(() => registered()?.context?.active()) ?? ROOT_CONTEXT
}

/** Calls `run` with `context` as the active one. It runs once, even if the context manager throws before or after. */
export function withContext<T>(context: Context, run: () => Promise<T>): Promise<T> {
  const manager = registered()?.context
  if (!manager) return run()
  let running: Promise<T> | undefined
  const once = () => (running ??= (async () => await run())())
  void guarded(() => manager.with(context, once))
  return once()
}

/** Calls `run` so that the application's HTTP instrumentation ignores its requests. */
export function withoutTracing<T>(run: () => Promise<T>): Promise<T> {
  return withContext(UNTRACED_CONTEXT, run)
}

export function withSpan(context: Context, span: Span): Context {
  return context.setValue(SPAN, span)
}

export function spanOf(context: Context): Span | undefined {
  return context.getValue(SPAN) as Span | undefined
}

function contextOf(values: ReadonlyMap<symbol, unknown>): Context {
  return {
    getValue: (key) => values.get(key),
    setValue: (key, value) => contextOf(new Map(values).set(key, value)),
    deleteValue: (key) => contextOf(new Map(values).set(key, undefined))
  }
}
