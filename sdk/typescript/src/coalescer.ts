/**
 * Combines concurrent calls into shared requests. Calls with the same key have one request in flight, so they reach
 * the server in the order they were made. A call on an idle key leaves at the end of the tick.
 */

import { MillpondError } from './errors.js'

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
  resolve(result: Result): void
  reject(error: unknown): void
}

export class Coalescer<I extends Item, Result> {
  readonly #post: (key: string, items: I[]) => Promise<Result[]>
  readonly #limits: Limits
  readonly #lanes = new Map<string, { waiting: Call<I, Result>[]; last?: Promise<Result> }>()

  constructor(limits: Limits, post: (key: string, items: I[]) => Promise<Result[]>) {
    this.#limits = limits
    this.#post = post
  }

  add(key: string, item: I): Promise<Result> {
    let lane = this.#lanes.get(key)
    if (!lane) {
      this.#lanes.set(key, (lane = { waiting: [] }))
      void this.#run(key, lane.waiting)
    }
    const { waiting } = lane
    return (lane.last = new Promise((resolve, reject) => {
      waiting.push({ id: item.id, json: item.json, item, resolve, reject })
    }))
  }

  async drain(): Promise<void> {
    await Promise.allSettled([...this.#lanes.values()].flatMap((lane) => lane.last ?? []))
  }

  async #run(key: string, waiting: Call<I, Result>[]): Promise<void> {
    for (await endOfTick(); waiting.length > 0; await endOfTick()) {
      await this.#submit(
        key,
        waiting.splice(0, countWithoutRepeat(waiting, countThatFits(waiting, this.#limits)))
      )
    }
    this.#lanes.delete(key)
  }

  async #submit(key: string, calls: Call<I, Result>[]): Promise<void> {
    try {
      const results = await this.#post(
        key,
        calls.map((call) => call.item)
      )
      calls.forEach((call, index) => call.resolve(results[index] as Result))
    } catch (error) {
      if (calls.length > 1 && mayConcernOneItem(error)) {
        // One invalid item fails a whole request. Bisecting confines the error to its caller and keeps the order.
        const half = calls.length >> 1
        await this.#submit(key, calls.slice(0, half))
        await this.#submit(key, calls.slice(half))
      } else {
        for (const call of calls) call.reject(error)
      }
    }
  }
}

/** Ends a batch before a repeated ID, because a settlement's response cannot say which of the two succeeded. */
function countWithoutRepeat(items: readonly Item[], maximum: number): number {
  const seen = new Set<string>()
  for (const { id } of items) {
    if (seen.size === maximum || seen.has(id)) break
    seen.add(id)
  }
  return seen.size
}

function mayConcernOneItem(error: unknown): boolean {
  if (!(error instanceof MillpondError)) return false
  return (
    [400, 404, 409, 413, 422].includes(error.status ?? 0) ||
    ['byte_limit', 'message_limit'].includes(error.code)
  )
}

/** Resolves after all pending promise callbacks, which may add calls, and before any I/O or timer. */
export function endOfTick(): Promise<void> {
  return new Promise((resolve) => queueMicrotask(() => process.nextTick(resolve)))
}
