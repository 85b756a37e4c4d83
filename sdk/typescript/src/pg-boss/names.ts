/** How pg-boss's schema and queue names appear in Millpond. */

import { createHash } from 'node:crypto'
import { jobQueuePath } from '../wire/paths.js'
import { resolveSchema } from './validation/config.js'
import { checkName } from './validation/jobs.js'

/** The prefix of the adapter's own queues, which lists leave out. */
export const INTERNAL_PREFIX = '__millpond__'
/** The queue in which the import command records what it has imported. */
export const LEDGER_QUEUE = `${INTERNAL_PREFIX}pg-boss-import`
/** The queue that holds the warnings of `persistWarnings`. */
export const WARNINGS_QUEUE = `${INTERNAL_PREFIX}pg-boss-warnings`

/** Returns the environment for a schema. A name that is not a valid ID gets a hash, which keeps it distinct. */
export function environmentOf(schema: string): string {
  const name = resolveSchema(schema)
  const id = (name.toLowerCase().match(/[a-z\d]+/g) ?? ['schema']).join('-')
  const suffix = id === name ? '' : `-${createHash('sha256').update(name).digest('hex').slice(0, 8)}`
  return `orgs/default/projects/default/envs/${id}${suffix}`
}

/** Returns the server's name for a queue. Slashes become tildes, which pg-boss does not allow in names. */
export function queueId(name: string): string {
  checkName(name)
  return name.replaceAll('/', '~')
}

export function queueName(id: string): string {
  return id.replaceAll('~', '/')
}

export function queuePath(name: string): string {
  return jobQueuePath(queueId(name))
}

export { quoteIdentifier } from '../transactions/sql.js'
