/** Moving jobs out of a dead-letter queue. */

import assert from 'node:assert'
import { hasCode } from '../base/errors.js'
import type * as wire from '../wire/generated.js'
import { queueId, queueName } from './names.js'
import type { Session } from './session.js'
import { refuseDb } from './sql.js'
import type { RedriveFilter, RedriveOptions, RedrivePreview } from './types/index.js'
import { checkId } from './validation/jobs.js'
import { checkLimit } from './validation/lists.js'
import { check, integer, isDate, isObject, isText, type Rule } from './validation/rules.js'

const FILTER_RULES: Rule[] = [
  ['data', (value) => isObject(value) && !Array.isArray(value), 'data must be an object'],
  ['createdBefore', isDate, 'createdBefore must be a valid Date'],
  [
    'ids',
    (ids) => Array.isArray(ids) && ids.length > 0 && ids.every(isText),
    'ids must be a non-empty array of strings'
  ]
]

export async function redrive(session: Session, name: string, options: RedriveOptions): Promise<number> {
  refuseDb('redrive', options)
  const { limit = 1000 } = options
  assert(integer(1)(limit), 'limit must be an integer >= 1')
  assert(limit <= 100_000, 'limit cannot exceed 100000')
  const post = (body: object) =>
    session.post<wire.JobsRedriven>(name, 'redrive', { ...toFilter(options), limit, ...body })
  // In pg-boss, a failed job blocks its FIFO key even after a redrive. So it does on a server that lacks the option.
  const response = await post({ keep_blocked: true }).catch((error: unknown) => {
    if (!hasCode(error, 'unknown_field')) throw error
    return post({})
  })
  return response.redriven_count
}

export async function previewRedrive(session: Session, name: string, options: RedriveOptions): Promise<RedrivePreview> {
  refuseDb('previewRedrive', options)
  const body = { ...toFilter(options), limit: checkLimit('previewRedrive', options.limit), validate_only: true }
  const preview = await session.post<wire.JobsRedriven>(name, 'redrive', body, true)
  // pg-boss's preview does not predict policy conflicts, so it counts those jobs too.
  const destinations = preview.destinations
    .map(({ queue, count, conflict_count }) => ({ name: queueName(queue), count: count + conflict_count }))
    .sort((a, b) => b.count - a.count || a.name.localeCompare(b.name))
  const unroutable = preview.unroutable_count
  return {
    total: destinations.reduce((sum, { count }) => sum + count, unroutable),
    destinations,
    unroutable
  }
}

function toFilter(options: RedriveFilter): wire.JobRedriveInput {
  check(options, FILTER_RULES)
  const { destination, sourceName, data, createdBefore, ids } = options
  return {
    destination: destination === undefined ? undefined : queueId(destination),
    source_queue: sourceName === undefined ? undefined : queueId(sourceName),
    data,
    created_before: createdBefore?.toISOString(),
    ids: ids?.map((id) => checkId(id, 'each of ids'))
  }
}
