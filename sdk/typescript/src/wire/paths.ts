/** Request paths that contain names. */

import { invalidField } from '../base/errors.js'

/** Returns a name or ID as one path segment. `field` names it in the error if it cannot be one. */
export function segment(field: string, name: string): string {
  // A proxy would resolve "." and "..", and an empty segment addresses the collection.
  if (typeof name !== 'string' || /^\.{0,2}$|\p{Surrogate}/u.test(name)) throw invalidField(field, name, 'a name')
  return encodeURIComponent(name)
}

/** Returns the path of a batch. */
export function jobBatchPath(id: string): string {
  return `/jobBatches/${segment('id', id)}`
}

/** Returns the path of a job queue. */
export function jobQueuePath(queue: string): string {
  return `/jobQueues/${segment('queue', queue)}`
}

export function jobPath(queue: string, id: string): string {
  return `${jobQueuePath(queue)}/jobs/${segment('id', id)}`
}

/** The path of the routes that serve message queues as well as job queues. */
export function anyQueuePath(queue: string): string {
  return `/queues/${segment('queue', queue)}`
}
