// OpenTelemetry with in-memory exporters.

import { context, metrics, propagation, trace } from '@opentelemetry/api'
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks'
import { CompositePropagator, W3CBaggagePropagator, W3CTraceContextPropagator } from '@opentelemetry/core'
import { MeterProvider, MetricReader } from '@opentelemetry/sdk-metrics'
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from '@opentelemetry/sdk-trace'

import { eventually } from './wait.mjs'

class ManualReader extends MetricReader {
  async onForceFlush() {}
  async onShutdown() {}
}

/** Returns providers that are not registered, and functions that read what they recorded. */
export function newTelemetry() {
  const exporter = new InMemorySpanExporter()
  const reader = new ManualReader()
  const spans = (name) => exporter.getFinishedSpans().filter((span) => name === undefined || span.name === name)
  return {
    tracerProvider: new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }),
    meterProvider: new MeterProvider({ readers: [reader] }),
    spans,
    /** Waits until `count` spans of this name have ended, and returns them. */
    ended: (name, count = 1) =>
      eventually(`${count} spans "${name}" have ended`, () => spans(name).length >= count && spans(name)),
    /** Collects the metrics, and returns them by name. */
    async collect() {
      const { scopeMetrics } = (await reader.collect()).resourceMetrics
      return Object.fromEntries(scopeMetrics.flatMap((scope) => scope.metrics.map((own) => [own.descriptor.name, own])))
    }
  }
}

/** Registers new providers globally, with the W3C propagators, for the test `t`. */
export function registerTelemetry(t) {
  const telemetry = newTelemetry()
  const propagators = [new W3CTraceContextPropagator(), new W3CBaggagePropagator()]
  trace.setGlobalTracerProvider(telemetry.tracerProvider)
  metrics.setGlobalMeterProvider(telemetry.meterProvider)
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())
  propagation.setGlobalPropagator(new CompositePropagator({ propagators }))
  t?.after(() => [trace, metrics, context, propagation].forEach((api) => api.disable()))
  return telemetry
}

/** Runs `body` in a span of the application, with these entries as baggage. */
export function inSpan(name, body, baggage = {}) {
  const entries = Object.fromEntries(Object.entries(baggage).map(([key, value]) => [key, { value }]))
  const parent = propagation.setBaggage(context.active(), propagation.createBaggage(entries))
  return trace.getTracer('test').startActiveSpan(name, {}, parent, async (span) => {
    try {
      return await body()
    } finally {
      span.end()
    }
  })
}

export const spanIdOf = (span) => span.spanContext().spanId
export const linksOf = (span) => span.links.map((link) => link.context.spanId)
export const traceparentOf = (span) => `00-${span.spanContext().traceId}-${spanIdOf(span)}-01`

/** Returns each span as the names from its root, followed by its error type, in alphabetical order. */
export function pathsOf(spans) {
  const pathOf = (span) => {
    if (!span.parentSpanContext) return span.name
    const parent = spans.find((other) => spanIdOf(other) === span.parentSpanContext.spanId)
    return `${parent ? pathOf(parent) : '?'} > ${span.name}`
  }
  return spans.map((span) => [pathOf(span), span.attributes['error.type'] ?? []].flat().join(' ! ')).sort()
}
