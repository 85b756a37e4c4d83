/** The holds that snoozed jobs ask for. One that cannot apply is reported, and its job still snoozes. */

import { hasCode, MillpondError, unsupported } from '../base/errors.js'
import { call } from '../http/api.js'
import { jobQueuePath } from '../wire/paths.js'
import { HOLD_MAX_MS, type Hold } from './delays.js'
import type { Owner } from './owner.js'
import type { LeasedJob, Settlement } from './settlement.js'

export interface Snooze {
  job: LeasedJob
  hold: Hold
  delayMs: number
}

export function snoozesOf(leases: { job: LeasedJob }[], settlements: Settlement[]): Snooze[] {
  return leases.flatMap(({ job }, index) => {
    const { hold, delayMs = 0 } = settlements[index] as Settlement
    return hold ? { job, hold, delayMs } : []
  })
}

/** Stores the longest hold of each scope. It never rejects. */
export function storeHolds(owner: Owner, snoozes: Snooze[]): Promise<unknown> {
  const longest = new Map<string, Snooze>()
  for (const { job, hold, delayMs } of snoozes) {
    const scope = hold === 'group' ? `group ${job.group?.id ?? ''}` : hold
    if (delayMs > (longest.get(scope)?.delayMs ?? 0)) longest.set(scope, { job, hold, delayMs })
  }
  return Promise.all(Array.from(longest.values(), (snooze) => storeHold(owner, snooze)))
}

async function storeHold({ session, queue, report }: Owner, { job, hold, delayMs }: Snooze): Promise<void> {
  const warn = (problem: string) => {
    const message = `job ${job.id} snoozes without its hold of the ${hold}: ${problem}`
    report(new MillpondError('invalid_field', message, { field: 'hold', value: hold }))
  }
  if (hold === 'group' && !job.group) return warn('it was sent without a group')
  const scope = { queue: {}, group: { groupId: job.group?.id }, limit: { limit: true } }[hold]
  const request = { body: { ...scope, delayMs: Math.min(delayMs, HOLD_MAX_MS) }, idempotent: true, untraced: true }
  try {
    await call(session.connection, 'POST', `${jobQueuePath(queue)}:hold`, request)
  } catch (error) {
    if (hasCode(error, 'unknown_field')) warn(unsupported(`hold: '${hold}'`))
    else if (hasCode(error, 'invalid_field'))
      warn(error.field === 'limit' ? `the queue ${queue} has no limit` : error.message)
    else report(error)
  }
}
