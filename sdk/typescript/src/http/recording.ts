/** The sends of a handler in a unit test, which are recorded and reach no server. */

import { AsyncLocalStorage } from 'node:async_hooks'

import { MillpondError } from '../base/errors.js'
import { canonicalJobId, newJobId } from '../base/ids.js'
import { toWire } from '../wire/convert.js'
import type { FlowJob } from '../wire/types.js'

/** A send as the handler made it, before any middleware. */
export interface RecordedSend {
  /** The queue, or for `publish` the event. */
  queue: string
  data: unknown
  /** The options of the send and the job options of its task, without `db` and `requestTimeoutMs`. */
  options: Partial<Omit<FlowJob, 'queue' | 'data'>>
}

const NOT_OPTIONS = ['data', 'queue', 'db', 'requestTimeoutMs']

const recording = new AsyncLocalStorage<RecordedSend[]>()

/** @internal */
export function recordSends<Result>(sent: RecordedSend[], run: () => Result): Result {
  return recording.run(sent, run)
}

/** @internal */
export function isRecording(): boolean {
  return recording.getStore() !== undefined
}

/** @internal Appends a job to the recording, and returns the result of its send. */
export function record(queue: string, job: { id?: string; data?: unknown }): { created: true; id: string } {
  const given = Object.entries(job).filter(([name, value]) => value !== undefined && !NOT_OPTIONS.includes(name))
  const options = Object.fromEntries(given)
  toWire(options)
  recording.getStore()?.push({ queue, data: asSent(job.data), options })
  return { created: true, id: job.id ? canonicalJobId(job.id) : newJobId() }
}

/** @internal Rejects a request that is not a send. */
export function refuseWhileRecording(method: string, path: string): Promise<never> {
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
