/**
 * Combines the calls of `fetch()` that are made in one tick into a request, and likewise those of `complete()` for one
 * job. A call never waits for an earlier request, since a lease could expire behind one that hangs.
 */

import { endOfTick } from '../base/clock.js'
import { MillpondError } from '../base/errors.js'
import { bodyOf } from '../http/coalescer.js'
import { isTransient, type Connection } from '../http/connection.js'
import type * as wire from '../wire/generated.js'
import type { JobReference } from '../wire/parts.js'
import { JOBS_PER_REQUEST } from '../wire/request-limits.js'
import type { Fetcher } from '../worker/fetcher.js'
import { queueId, queuePath } from './names.js'

/** The largest `batchSize` of a fetch that shares a request. */
export const COMBINED_BATCH_MAX = 10
const CALLS_MAX = JOBS_PER_REQUEST / COMBINED_BATCH_MAX
/** The longest completion that shares a request. It is far below the limit on outputs. */
const COMPLETION_LENGTH_MAX = 4096

interface Group<Item, Result> {
  items: Item[]
  result: Promise<Result>
}

export class CombinedCalls {
  readonly #connection: Connection
  readonly #fetcher: Fetcher
  readonly #fetches = new Map<string, Group<null, wire.FetchedJob[]>>()
  readonly #completions = new Map<string, Group<{ id: string; json: string }, wire.JobsAffected>>()

  constructor(connection: Connection, fetcher: Fetcher) {
    this.#connection = connection
    this.#fetcher = fetcher
  }

  /** Only fetches with the same options share a request. Earlier callers get the earlier jobs. */
  async fetch(name: string, request: wire.JobFetchInput): Promise<wire.FetchedJob[]> {
    const [size, deadline] = [request.max_jobs ?? 1, this.#connection.deadline()]
    const fetch = async (callers: number) =>
      (await this.#fetcher.fetch(queueId(name), { ...request, max_jobs: size * callers }, { deadline })).jobs
    const group = join(this.#fetches, JSON.stringify([name, request]), null, (items) => fetch(items.length))
    const start = (group.items.length - 1) * size
    const jobs = await group.result
    // A response is also limited in bytes, so only an empty one shows that there is no job for the other callers.
    if (jobs.length === 0 || start < jobs.length) return jobs.slice(start, start + size)
    return fetch(1).catch((error: unknown) => {
      if (isTransient(error)) return []
      throw error
    })
  }

  /** Returns the job's ID if it was completed, or undefined if the call needs a request of its own. */
  async complete(name: string, job: JobReference): Promise<string[] | undefined> {
    const json = JSON.stringify(job)
    // A response cannot tell two calls for one job apart.
    if (json.length > COMPLETION_LENGTH_MAX || this.#completions.get(name)?.items.some(({ id }) => id === job.id))
      return
    const group = join(this.#completions, name, { id: job.id, json }, (items) => {
      const request = { json: bodyOf('jobs', items), idempotent: true }
      return this.#connection.request('POST', `${queuePath(name)}:complete`, request)
    })
    try {
      return (await group.result).ids.filter((id) => id === job.id)
    } catch (error) {
      // Any other error may concern only one of the jobs.
      if (isTransient(error) || (error instanceof MillpondError && error.effect === 'unknown')) throw error
      return undefined
    }
  }
}

/** Adds an item to this tick's group for a key. The first item's `send` gets them all. */
function join<Item, Result>(
  groups: Map<string, Group<Item, Result>>,
  key: string,
  item: Item,
  send: (items: Item[]) => Promise<Result>
): Group<Item, Result> {
  let group = groups.get(key)
  if (!group || group.items.length === CALLS_MAX) {
    const items: Item[] = []
    const result = endOfTick().then(() => {
      groups.delete(key)
      return send(items)
    })
    groups.set(key, (group = { items, result }))
  }
  group.items.push(item)
  return group
}
