/** Keeps a handler's writes from the server. A unit test records its sends, and a check of waiting jobs drops them. */

import { AsyncLocalStorage } from 'node:async_hooks'

import { MillpondError } from '../base/errors.js'
import { canonicalJobId, newJobId } from '../base/ids.js'
import { toWire } from '../wire/convert.js'
import type { FlowJob } from '../wire/types.js'
import { setCheckLookup } from './check-hook.js'

/** A send as the handler made it, before any middleware. */
export interface RecordedSend {
  /** The queue, or for `publish` the event. */
  queue: string
  data: unknown
  /** The options of the send and the job options of its task, without `db` and `requestTimeoutMs`. */
  options: Partial<Omit<FlowJob, 'queue' | 'data'>>
}

const NOT_OPTIONS = ['data', 'queue', 'db', 'requestTimeoutMs']

/** The POST routes that only read. */
const READS = /:(find|follow|sampleWaiting)$/

/** The writes whose response has nothing on which a workflow would depend. */
const ONE_WAY = /:(declare|signal|pause)$|^\/queues\/[^/]+:resume$/

/** @internal */
export interface DroppedWrites {
  /** The first request whose made-up response can differ from the server's. */
  first?: string
}

const recording = new AsyncLocalStorage<RecordedSend[] | DroppedWrites>()

/** @internal */
export function recordSends<Result>(sent: RecordedSend[], run: () => Result): Result {
  return recording.run(sent, run)
}

/** @internal Lets only the reads of `run`, and of all that it starts, reach a server. */
export function withoutWrites<Result>(run: () => Result, dropped: DroppedWrites = {}): Result {
  setCheckLookup(() => (isReadOnly() ? { record, intercept } : undefined))
  return recording.run(dropped, run)
}

/** @internal */
export function isReadOnly(): boolean {
  return isRecording() && !Array.isArray(recording.getStore())
}

/** @internal Returns whether sends go to `record`. */
export function isRecording(): boolean {
  return recording.getStore() !== undefined
}

/** @internal Appends a job to the recording, and returns the result of its send. */
export function record(queue: string, job: { id?: string; data?: unknown }): { created: true; id: string } {
  const given = Object.entries(job).filter(([name, value]) => value !== undefined && !NOT_OPTIONS.includes(name))
  const options = Object.fromEntries(given)
  toWire(options)
  const sent = recording.getStore()
  if (Array.isArray(sent)) sent.push({ queue, data: asSent(job.data), options })
  return { created: true, id: job.id ? canonicalJobId(job.id) : newJobId() }
}

/** @internal Returns the outcome of a request that is not a send, unless it may reach the server. */
export function intercept<Response>(method: string, path: string): Promise<Response> | undefined {
  const store = recording.getStore()
  if (!store) return undefined
  if (!Array.isArray(store)) {
    if (method === 'GET' || READS.test(path)) return undefined
    if (!ONE_WAY.test(path)) store.first ??= `${method} ${path}`
    // A write affects no job. Its error would take the handler off its usual path.
    return Promise.resolve({ ids: [], jobs: [] } as Response)
  }
  const message = `task.run with sent reaches no server, but the handler needs ${method} ${path}`
  return Promise.reject(new MillpondError('invalid_state', `${message}: stub its step, or use a TestServer`))
}

function asSent(data: unknown): unknown {
  try {
    return JSON.parse(JSON.stringify(data) ?? 'null')
  } catch {
    // Middleware could have turned it into JSON.
    return data
  }
}
