/**
 * Combines concurrent calls into shared requests. Calls with the same key are applied in the order they were made:
 * they have one request in flight, and at most one more that depends on it. A call on an idle key leaves at the end of
 * the tick. Each call keeps its own deadline, however many failing requests are ahead of it.
 */

import { endOfTick, now, setDeadline } from '../base/clock.js'
import { MillpondError } from '../base/errors.js'
import { IS_WORKERD } from '../base/runtime.js'
import { isTransient, REQUEST_TIMEOUT_MS } from './connection.js'
import { Overlap, OVERLAP_JOBS_MIN } from './overlap.js'

/** The share of the time that callers must spend on responses for a second request in flight to pay. */
const BUSY_SHARE_MIN = 1 / 12

/** Serialized when the call is made, so that later changes to the caller's objects are not sent. */
export interface Item {
  id: string
  json: string
}

/** The most that one request can hold. */
export interface Limits {
  items: number
  bytes: number
}

/** Returns how many leading items fit into a request: at least one, so the server reports an oversized item. */
export function countThatFits(items: readonly { json: string }[], limits: Limits): number {
  if (items.length === 1) return 1
  let bytes = '{"events":[]}'.length
  let count = 0
  for (const item of items) {
    bytes += Buffer.byteLength(item.json) + 1
    if (count === limits.items || (count > 0 && bytes > limits.bytes)) break
    count += 1
  }
  return count
}

/** Returns the JSON text of an object with the items under `field`. */
export function bodyOf(field: string, items: readonly Item[]): string {
  return `{"${field}":[${items.map((item) => item.json).join()}]}`
}

interface Call<I, Result> extends Item {
  item: I
  madeAt: number
  /** The caller's own timeout. */
  timeoutMs: number | undefined
  /** Whether an earlier request may have stored the item. */
  uncertain: boolean
  cancelTimer?: () => void
  resolve(result: Result): void
  reject(error: unknown): void
}

interface Lane<I, Result> {
  key: string
  waiting: Call<I, Result>[]
  /** When a request last succeeded. The default timeout starts again then, so that a long backlog does not fail. */
  progressAt: number
  overlap: Overlap
  done?: Promise<void>
}

/** A request in flight. */
interface Flight<I, Result> {
  calls: Call<I, Result>[]
  /** The calls that need another request. */
  again: Promise<Call<I, Result>[]>
  /** Set when a request that depends on another has failed. */
  error?: unknown
}

export interface CoalescerSettings<I, Result> {
  limits: Limits
  /** Whether an item whose outcome is unknown can be sent again in another request. */
  regroups: boolean
  /** Whether a refusal fails all calls of a request, since they have another way. Default: only the call at fault. */
  failsTogether?: boolean
  post(key: string, items: I[], deadline: number): Promise<Result[]>
  /** Lets a request leave while another is in flight. It needs `regroups`. */
  ordering?: Ordering<I, Result>
}

export interface Ordering<I, Result> {
  /** Returns whether a request with these items can be in flight beside another. */
  allows(items: I[]): boolean
  /** Tries once to send a request that fails unless the item with the ID `after` is stored. */
  post(key: string, items: I[], deadline: number | undefined, after: string): Promise<Result[]>
}

export class Coalescer<I extends Item, Result> {
  readonly #settings: CoalescerSettings<I, Result>
  readonly #lanes = new Map<string | symbol, Lane<I, Result>>()

  constructor(settings: CoalescerSettings<I, Result>) {
    this.#settings = settings
  }

  add(key: string, item: I, timeoutMs?: number): Promise<Result> {
    let lane = this.#lanes.get(key)
    if (!lane) {
      this.#lanes.set(key, (lane = { key, waiting: [], progressAt: 0, overlap: new Overlap(BUSY_SHARE_MIN) }))
      lane.done = this.#run(lane)
    }
    return new Promise((resolve, reject) => {
      const { id, json } = item
      const call = { id, json, item, madeAt: now(), timeoutMs, uncertain: false, resolve, reject }
      lane.waiting.push(call)
      this.#expireWhileWaiting(lane, call)
    })
  }

  async drain(): Promise<void> {
    await Promise.all([...this.#lanes.values()].flatMap((lane) => lane.done ?? []))
  }

  /** A call with the default timeout needs no timer: the requests ahead of it end before its deadline. */
  #expireWhileWaiting(lane: Lane<I, Result>, call: Call<I, Result>): void {
    const { madeAt, timeoutMs } = call
    if (timeoutMs === undefined) return
    call.cancelTimer = setDeadline(madeAt + timeoutMs, () => {
      lane.waiting.splice(lane.waiting.indexOf(call), 1)
      const message = `the Millpond server did not respond to earlier calls within ${timeoutMs} ms`
      expire(call, new MillpondError('unreachable', message, { retryable: true }))
    })
  }

  async #run(lane: Lane<I, Result>): Promise<void> {
    await endOfTick()
    const key = IS_WORKERD ? this.#seal(lane) : lane.key
    let next: Flight<I, Result> | undefined
    for (lane.progressAt = now(); next || lane.waiting.length > 0; await endOfTick()) {
      const flight: Flight<I, Result> = next ?? this.#start(lane)
      next = flight.error ? undefined : this.#startAfter(lane, flight.calls)
      let again = await flight.again
      if (flight.error && (again = unexpired(lane, again, flight.error)).length > 0)
        again = await this.#submit(lane, again)
      if (next && again.length > 0) {
        again = again.concat(unexpired(lane, await next.again, next.error))
        next = undefined
      }
      for (const call of again) this.#expireWhileWaiting(lane, call)
      if (again.length > 0) lane.waiting = again.concat(lane.waiting)
    }
    this.#lanes.delete(key)
  }

  /** Keeps later calls out of a lane, because they can belong to another request. Returns the lane's new key. */
  #seal(lane: Lane<I, Result>): symbol {
    const key = Symbol(lane.key)
    this.#lanes.delete(lane.key)
    this.#lanes.set(key, lane)
    return key
  }

  #countOfNext({ waiting }: Lane<I, Result>): number {
    return countOfOneKind(waiting, countThatFits(waiting, this.#settings.limits))
  }

  #overlaps(lane: Lane<I, Result>, calls: Call<I, Result>[]): boolean {
    return lane.overlap.pays && calls.length >= OVERLAP_JOBS_MIN && !!this.#settings.ordering?.allows(itemsOf(calls))
  }

  #start(lane: Lane<I, Result>): Flight<I, Result> {
    const count = this.#countOfNext(lane)
    const half = Math.min(count, lane.waiting.length >> 1)
    const calls = take(lane, this.#overlaps(lane, lane.waiting.slice(0, half)) ? half : count)
    return { calls, again: this.#submit(lane, calls) }
  }

  /** Starts a request that depends on the one with the calls `ahead`. It is tried only once. */
  #startAfter(lane: Lane<I, Result>, ahead: Call<I, Result>[]): Flight<I, Result> | undefined {
    const { ordering } = this.#settings
    const [first, last] = [ahead[0], ahead.at(-1)]
    if (!ordering || !first || !last || !this.#overlaps(lane, ahead)) return
    const next = lane.waiting.slice(0, this.#countOfNext(lane))
    // With equal timeouts, no call of either request has an earlier deadline than the first.
    if (next[0]?.timeoutMs !== first.timeoutMs || deadlineOf(lane, first) <= now() || !this.#overlaps(lane, next))
      return
    const calls = take(lane, next.length)
    const again = ordering.post(lane.key, itemsOf(calls), deadlineOf(lane, first), last.id).then(
      (results) => {
        resolveAll(lane, calls, results)
        return []
      },
      (error: unknown) => {
        for (const call of calls) call.uncertain ||= error instanceof MillpondError && error.effect === 'unknown'
        flight.error = error
        return calls
      }
    )
    const flight: Flight<I, Result> = { calls, again }
    return flight
  }

  /** Sends one request, which ends at the first call's deadline. Returns the calls that have time for another. */
  async #submit(lane: Lane<I, Result>, calls: Call<I, Result>[]): Promise<Call<I, Result>[]> {
    const deadline = deadlineOf(lane, calls[0] as Call<I, Result>)
    try {
      resolveAll(lane, calls, await this.#settings.post(lane.key, itemsOf(calls), deadline))
      return []
    } catch (error) {
      if (calls.length > 1 && !this.#settings.failsTogether && mayConcernOneItem(error)) {
        // One invalid item fails a whole request. Bisecting confines the error to its caller and keeps the order.
        const half = calls.length >> 1
        const again = await this.#submit(lane, calls.slice(0, half))
        return again.length > 0 ? again.concat(calls.slice(half)) : this.#submit(lane, calls.slice(half))
      }
      if (isTransient(error) && now() >= deadline) return this.#timeOut(lane, calls, error)
      for (const call of calls) expire(call, error)
      return []
    }
  }

  /** Fails every call of the lane whose deadline has passed, and returns the rest of `calls`. */
  #timeOut(lane: Lane<I, Result>, calls: Call<I, Result>[], error: MillpondError): Call<I, Result>[] {
    const time = now()
    const uncertain = error.effect === 'unknown'
    const survives = (call: Call<I, Result>, mayRepeat: boolean): boolean => {
      if (mayRepeat && deadlineOf(lane, call) > time) return true
      call.cancelTimer?.()
      expire(call, new MillpondError(error.code, error.message, { ...error, effect: 'none', cause: error.cause }))
      return false
    }
    for (const call of calls) call.uncertain ||= uncertain
    lane.waiting = lane.waiting.filter((call) => survives(call, true))
    return calls.filter((call) => survives(call, !uncertain || this.#settings.regroups))
  }
}

function itemsOf<I>(calls: { item: I }[]): I[] {
  return calls.map((call) => call.item)
}

function take<I, Result>(lane: Lane<I, Result>, count: number): Call<I, Result>[] {
  const calls = lane.waiting.splice(0, count)
  for (const call of calls) call.cancelTimer?.()
  return calls
}

function resolveAll<I, Result>(lane: Lane<I, Result>, calls: Call<I, Result>[], results: Result[]): void {
  lane.progressAt = now()
  lane.overlap.noteResponse(calls.length)
  calls.forEach((call, index) => call.resolve(results[index] as Result))
}

function deadlineOf<I, Result>(lane: Lane<I, Result>, { madeAt, timeoutMs }: Call<I, Result>): number {
  return timeoutMs === undefined ? Math.max(madeAt, lane.progressAt) + REQUEST_TIMEOUT_MS : madeAt + timeoutMs
}

/** Fails the calls of a dependent request that have no time for another, and returns the rest. */
function unexpired<I, Result>(lane: Lane<I, Result>, calls: Call<I, Result>[], cause: unknown): Call<I, Result>[] {
  return calls.filter((call) => {
    if (deadlineOf(lane, call) > now()) return true
    const message = 'the Millpond server did not respond to earlier calls in time'
    expire(call, isTransient(cause) ? cause : new MillpondError('unreachable', message, { retryable: true }))
    return false
  })
}

function expire<I, Result>(call: Call<I, Result>, error: unknown): void {
  if (!call.uncertain || !(error instanceof MillpondError)) return call.reject(error)
  call.reject(new MillpondError(error.code, error.message, { ...error, effect: 'unknown', cause: error.cause }))
}

/**
 * Ends a batch before a repeated ID, because a settlement's response cannot say which of the two succeeded, and
 * before another timeout, so that a short one does not cancel the request of other calls.
 */
function countOfOneKind<I, Result>(calls: readonly Call<I, Result>[], maximum: number): number {
  const seen = new Set<string>()
  for (const { id, timeoutMs } of calls) {
    if (seen.size === maximum || seen.has(id) || timeoutMs !== calls[0]?.timeoutMs) break
    seen.add(id)
  }
  return seen.size
}

function mayConcernOneItem(error: unknown): boolean {
  if (!(error instanceof MillpondError)) return false
  return (
    [400, 404, 409, 413, 422].includes(error.status ?? 0) ||
    ['byte_limit', 'message_limit', 'codec_failed'].includes(error.code)
  )
}
