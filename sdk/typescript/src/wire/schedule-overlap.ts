/** A schedule's `overlap` option, which the server sees as the deduplication key of the schedule's job. */

import { invalidField } from '../base/errors.js'
import type { ScheduleOptions } from './types.js'

export function checkOverlap(field: string, overlap: unknown): void {
  if (overlap !== undefined && overlap !== 'allow' && overlap !== 'skip')
    throw invalidField(field, overlap, '"allow" or "skip"')
}

/** Returns the options without `overlap`. A job holds its key until it finishes, even while it is suspended. */
export function applyOverlap<Data>({ overlap, ...options }: ScheduleOptions<Data>): ScheduleOptions<Data> {
  checkOverlap('overlap', overlap)
  if (overlap !== 'skip') return options
  for (const name of ['dedupKey', 'dedupWindowMs'] as const) {
    const given = options.job?.[name]
    if (given !== undefined) throw invalidField(`job.${name}`, given, 'none with overlap "skip"')
  }
  return { ...options, job: { ...options.job, dedupKey: `schedule:${options.key ?? ''}` } }
}
