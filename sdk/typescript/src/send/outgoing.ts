/** Runs the send middleware. It gets copies, so that its changes never reach the caller's objects. */

import { checkObject } from '../base/errors.js'
import { DECLARED, type Declaring } from '../wire/convert.js'
import type { NewJob } from '../wire/types.js'
import type { Chains, OutgoingJob } from './middleware.js'

/** Calls `send` with the jobs as the middleware has left them. `destination` is a queue or an event. */
export function throughMiddleware<Job extends { data?: unknown }, Result>(
  session: { middleware: Chains },
  destination: string | ((index: number) => string),
  jobs: readonly Job[],
  send: (jobs: readonly Job[]) => Promise<Result>
): Promise<Result> {
  const chain = session.middleware.send
  if (chain.isEmpty) return send(jobs)
  const outgoing = jobs.map((job, index): OutgoingJob => {
    checkObject('options', job)
    const { data, ...options } = copy({ ...job }) as NewJob<unknown> & Declaring
    delete options[DECLARED]
    return { queue: typeof destination === 'string' ? destination : destination(index), data, options }
  })
  const changed = ({ data, options }: OutgoingJob, index: number) =>
    ({ ...options, data, [DECLARED]: (jobs[index] as Declaring)[DECLARED] }) as Job & Declaring
  return chain.run([...outgoing], () => send(outgoing.map(changed)))
}

/** Copies without a detour through JSON, so that middleware can encode dates, maps and big integers itself. */
export function copy(value: unknown, copies = new Map<object, unknown>()): unknown {
  if (typeof value !== 'object' || value === null) return value
  if (value instanceof Date) return new Date(value)
  // Other built-in objects, and those with their own JSON form, have state that a copy would lose.
  const isRecord = Object.prototype.toString.call(value) === '[object Object]'
  if (!(isRecord || Array.isArray(value)) || typeof (value as { toJSON?: unknown }).toJSON === 'function') return value
  if (copies.has(value)) return copies.get(value)
  const prototype = Object.getPrototypeOf(value) as object | null
  const result = (isRecord ? Object.setPrototypeOf({ ...value }, prototype) : [...(value as unknown[])]) as object
  copies.set(value, result)
  for (const [key, item] of Object.entries(result)) Reflect.set(result, key, copy(item, copies))
  return result
}
