/**
 * Stored warnings. Each is a cancelled job in an internal queue, so it needs no table and the server deletes it when
 * its retention ends. Its UUIDv7 holds its time. The server lists jobs oldest first, so a warning's key is its day, and
 * a page reads only the days that it needs.
 */

import assert from 'node:assert'
import { hasCode, unlessMissing } from '../base/errors.js'
import { newJobId } from '../base/ids.js'
import { WARNINGS_QUEUE } from './names.js'
import { createQueue } from './queues.js'
import { findWireJobs } from './read.js'
import type { Session } from './session.js'
import { duration } from './start-after.js'
import type { GetWarningsOptions, PersistedWarning, WarningType } from './types/index.js'
import { checkId, UUID } from './validation/jobs.js'
import { checkAfter, checkLimit } from './validation/lists.js'
import { isText } from './validation/rules.js'

const DAY_MS = 86_400_000
const RETENTION_MAX_DAYS = 365

type Stored = Pick<PersistedWarning, 'type' | 'message' | 'data'>

const timeOf = (id: string): number => parseInt(id.slice(0, 8) + id.slice(9, 13), 16)
const dayOf = (milliseconds: number): number => Math.floor(milliseconds / DAY_MS)

/** Emits a warning, and stores it if `persistWarnings` is set. A failure to store it does not reject. */
export async function warnAndStore(session: Session, type: WarningType, message: string, data: object): Promise<void> {
  const { config, events } = session.host
  session.warn(type, message, data)
  if (!config.persistWarnings) return
  await store(session, { type, message, data }).catch((error: Error) => {
    if (events.listenerCount('error') > 0) events.emit('error', error)
  })
}

async function store(session: Session, data: Stored): Promise<void> {
  const { warningRetentionDays = RETENTION_MAX_DAYS } = session.host.config
  const id = newJobId()
  const send = {
    id,
    data,
    singleton_key: String(dayOf(timeOf(id))),
    delete_after: duration(warningRetentionDays * 86_400)
  }
  const steps = [{ send }, { cancel: id }].map((step) => ({ queue: WARNINGS_QUEUE, ...step }))
  const commit = () => session.connection.request('POST', '/jobs:commit', { body: { steps }, idempotent: true })
  try {
    await commit()
  } catch (error) {
    if (!hasCode(error, 'queue_not_found')) throw error
    await createQueue(session, WARNINGS_QUEUE, {})
    await commit()
  }
}

export async function getWarnings(session: Session, options?: GetWarningsOptions): Promise<PersistedWarning[]> {
  const { type, after: cursor } = options ?? {}
  const limit = checkLimit('getWarnings', options?.limit)
  checkAfter('getWarnings', cursor)
  assert(cursor === undefined || UUID.test(cursor), 'getWarnings: after must be a uuid')
  assert(type === undefined || isText(type), 'getWarnings: type must be a non-empty string')
  const find = async (filter: object, most?: number) =>
    (await unlessMissing(findWireJobs(session, WARNINGS_QUEUE, filter, most))) ?? []
  const after = cursor && checkId(cursor)
  assert(!after || (await find({ ids: [after] })).length > 0, 'getWarnings: after names a row that no longer exists')
  const [oldest] = await find({}, 1)
  if (!oldest) return []
  // A day more at each end allows for the clocks of other hosts.
  const today = dayOf(Date.now())
  const firstDay = Math.max(dayOf(timeOf(oldest.id)), today - RETENTION_MAX_DAYS) - 1
  const page: PersistedWarning[] = []
  for (let day = after ? dayOf(timeOf(after)) : today + 1; day >= firstDay && page.length < limit; day--) {
    const jobs = await find({ singleton_key: String(day), data: type && { type } })
    const newestFirst = jobs.filter(({ id }) => !after || id < after).sort((a, b) => (a.id < b.id ? 1 : -1))
    for (const { id, data } of newestFirst) page.push({ id, ...(data as Stored), createdOn: new Date(timeOf(id)) })
  }
  return page.slice(0, limit)
}
