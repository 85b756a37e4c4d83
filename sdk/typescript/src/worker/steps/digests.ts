/** Summarizes a call's children, so that a later run can tell whether it passes the same ones in the same order. */

import { createHash } from 'node:crypto'
import { isObject } from '../../base/errors.js'
import type { NewJob } from '../../wire/types.js'
import type { Digests, Hashes } from './types.js'

/** The result of `task.prepare`, or a job that names its queue. */
type Child = { queue: { name: string }; job: NewJob<unknown> } | (NewJob<unknown> & { queue: string })

const BYTES = 6

/** Returns nothing if a child is invalid, which sending it reports. */
export function digestsOf(jobs: readonly unknown[]): Digests | undefined {
  if (jobs.length === 0) return undefined
  const children = jobs as readonly Child[]
  try {
    const ids = children.map((child) => ('job' in child ? child.job : child).id)
    return { contents: hashesOf(children, contentOf), ids: ids.some(Boolean) ? hashesOf(ids, String) : undefined }
  } catch {
    return undefined
  }
}

function hashesOf<Item>(items: readonly Item[], textOf: (item: Item) => string): Hashes {
  const ordered = createHash('sha256')
  let sum = 0
  for (const item of items) {
    const hash = createHash('sha256').update(textOf(item)).digest()
    ordered.update(hash)
    sum = (sum + hash.readUIntBE(0, BYTES)) % 256 ** BYTES
  }
  return { ordered: ordered.digest().toString('hex', 0, BYTES), unordered: sum.toString(16) }
}

/** Leaves out the options that can be computed in each run, such as an ID or a start time. */
function contentOf(child: Child): string {
  const [queue, job] = 'job' in child ? [child.queue.name, child.job] : [child.queue, child]
  return JSON.stringify([queue, job.data, job.group, job.singletonKey, job.dedupKey], sortKeys)
}

/** The order of an object's keys can depend on timing. */
function sortKeys(_: string, value: unknown): unknown {
  if (!isObject(value) || Array.isArray(value)) return value
  return Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
}
