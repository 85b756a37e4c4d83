/** Finds and encodes the application's values in the bodies of HTTP requests, their responses and SQL calls. */

import { isObject, messageOf, MillpondError } from '../base/errors.js'
import { seal, throwIfEncoded, type Codec } from './envelope.js'

/** The fields that hold a value. The last six are the parts of a step's `replay` that can be derived from one. */
const VALUES = new Set([
  'data',
  'output',
  'result',
  'progress',
  'parsed',
  'lost',
  'buffers',
  'shape',
  'thrown',
  'digests'
])
/** The fields that lead to values. Others, such as `annotations`, can have keys that the application chose. */
const CONTAINERS = new Set([
  ...['job', 'jobs', 'final_job', 'source', 'schedules', 'complete', 'report', 'chunks', 'event', 'events', 'messages'],
  ...['step', 'steps', 'results', 'replay', 'input', 'source_input', 'children']
])
const ERROR_TEXTS = ['name', 'message', 'stack', 'cause']
const SHORT_WORD = /^[\w.-]{1,40}$/
const JOB_CONTAINERS = ['job', 'jobs', 'final_job']

/** The place of a value: `holder[field]`. `container` is the field that has the holder, unless that is the body. */
export interface Slot {
  holder: Record<string, unknown>
  field: string
  container: string | undefined
  /** What is sent if the value cannot be encoded. Default: nothing. */
  substitute?: unknown
}

/** Without any error, a failed step would be stored as completed. */
const UNENCODED = { message: 'the codec could not encode the thrown value' }

export function* slotsOf(body: unknown, container?: string): Generator<Slot> {
  if (Array.isArray(body)) {
    for (const item of body) yield* slotsOf(item, container)
  } else if (isObject(body)) {
    for (const [field, value] of Object.entries(body)) {
      const isChildOutcome = field === 'result' && body.kind === 'call'
      if (CONTAINERS.has(field) || isChildOutcome) yield* slotsOf(value, field)
      else if (VALUES.has(field) && value !== null) yield { holder: body, field, container }
    }
  }
}

/**
 * Yields the parts of a body's errors that can hold a job's input: the properties that the server does not read, or
 * all of an error that has no message. In a response, such an `output` is among the slots of `slotsOf`.
 */
export function* errorSlotsOf(body: unknown, kind: 'request' | 'response'): Generator<Slot> {
  if (Array.isArray(body)) {
    for (const item of body) yield* errorSlotsOf(item, kind)
  } else if (isObject(body)) {
    for (const [field, value] of Object.entries(body)) {
      if (CONTAINERS.has(field) || (field === 'result' && body.kind === 'call')) yield* errorSlotsOf(value, kind)
      else if ((field !== 'output' && field !== 'error') || value === null || typeof value === 'string') continue
      else if (isStoredError(value)) yield* propertiesOf(value)
      else if (field === 'error' || kind === 'request')
        yield { holder: body, field, container: undefined, substitute: UNENCODED }
    }
  }
}

function* propertiesOf(error: Record<string, unknown>): Generator<Slot> {
  for (const [field, value] of Object.entries(error)) {
    const inner = field === 'cause' || field === 'errors' ? [value].flat() : undefined
    if (inner?.every(isStoredError)) for (const each of inner) yield* propertiesOf(each)
    else if (!isReadable(error, field)) yield { holder: error, field, container: undefined }
  }
}

function isStoredError(value: unknown): value is Record<string, unknown> {
  return isObject(value) && typeof value.message === 'string'
}

function isReadable(error: Record<string, unknown>, field: string): boolean {
  const value = error[field]
  if (field === 'code') return typeof value === 'number' || (typeof value === 'string' && SHORT_WORD.test(value))
  return value === null || field === 'caught_failures' || (ERROR_TEXTS.includes(field) && typeof value === 'string')
}

/** Throws if a value in this part of a response is still encoded. */
export function checkDecoded(body: unknown): void {
  for (const { holder, field } of slotsOf(body)) throwIfEncoded(holder[field])
}

/** Replaces a value, which must be plain JSON, with its envelope. */
export async function encodeSlot(codec: Codec, slot: Slot): Promise<void> {
  const { holder, field } = slot
  const envelope = await seal(codec, field, JSON.stringify(holder[field]))
  const task = routedTask(slot)
  holder[field] = task === undefined ? envelope : { task, ...envelope }
}

/** Returns a copy of a body with its values encoded. */
export async function encodeBody<Body extends object>(codec: Codec, body: Body): Promise<Body> {
  let copy: Body
  try {
    copy = JSON.parse(JSON.stringify(body)) as Body
  } catch (cause) {
    throw new MillpondError('invalid_field', `a value is not JSON: ${messageOf(cause)}`, { cause })
  }
  await Promise.all(Array.from(slotsOf(copy), (slot) => encodeSlot(codec, slot)))
  return copy
}

/** Returns the name in the payload of a Python task, on which the server routes. Any other `task` is the user's data. */
function routedTask({ holder, field, container = '' }: Slot): string | undefined {
  const { data } = holder
  if (field !== 'data' || !JOB_CONTAINERS.includes(container) || !isObject(data)) return undefined
  const isRouted = Array.isArray(data.args) || isObject(data.kwargs) || typeof holder.on_failure_task === 'string'
  return isRouted && typeof data.task === 'string' ? data.task : undefined
}
