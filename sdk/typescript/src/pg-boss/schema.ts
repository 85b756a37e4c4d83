/**
 * Prepares the configured schema for the application's own SQL. Wherever that SQL would not reach the server's jobs,
 * `start()` warns; it never fails.
 */

import { isObject, messageOf } from '../base/errors.js'
import { warnOfOldTables } from './old-tables.js'
import { listQueues } from './queues.js'
import type { Session } from './session.js'
import { resolveSchema } from './validation/config.js'
import { Views, type Contents } from './views.js'

const UNDEFINED_FUNCTION = '42883'

export async function prepareSchema(session: Session): Promise<void> {
  const { db, config } = session.host
  if (db === undefined) return
  const { schema, databaseSchema } = config
  const views = new Views(db, resolveSchema(schema), { environment: session.connection.environment, databaseSchema })
  // With a separate server, the application need not be able to reach its database at this point.
  const contents = await views.inspect().catch(() => undefined)
  if (contents === undefined) return
  session.host.telemetry.setDatabase(contents.database)
  session.hasOldTables = contents.hasTables
  if (contents.hasTables) return warnOfOldTables(session)
  const warn = (relations: string, problem: string) =>
    session.alert('pg_boss_views', `SQL on ${relations} will not work: ${problem}`, { schema })
  const problem = await provideViews(session, views, contents).catch(messageOf)
  if (problem !== undefined) return warn(`${schema}.job, ${schema}.queue and ${schema}.schedule`, problem)
  if (!config.persistQueueStats || contents.hasQueueStats) return
  const statsProblem = await provideQueueStats(views).catch(messageOf)
  if (statsProblem !== undefined) warn(`${schema}.queue_stats`, statsProblem)
}

/** Creates the views if the server uses this database. Returns the reason if they are wanted but do not work. */
async function provideViews(session: Session, views: Views, contents: Contents): Promise<string | undefined> {
  if (contents.foreign.length > 0) {
    return 'the views show the jobs of another environment or databaseSchema. Drop them, or choose another schema'
  }
  if (!contents.hasServer || !(await views.isDatabaseOf(session.connection))) {
    if (contents.own.length === 0) return undefined
    return 'the server does not use this database, so the views show other jobs. Drop them'
  }
  if (contents.complete) return undefined
  if (contents.taken.length > 0) return `the schema has another relation named ${contents.taken.join(' and ')}`
  if (!contents.exists && session.host.config.createSchema === false) {
    return 'the schema does not exist, and createSchema is false'
  }
  if (contents.own.length === 0) await warnOfKeptQueues(session, views)
  try {
    await views.create()
  } catch (error) {
    // Of several processes that start at once, all but one find that the names have just been taken.
    if (!(await views.inspect()).complete) return `the views could not be created: ${messageOf(error)}`
  }
  return undefined
}

/** Adds `queue_stats` in a statement of its own, so that its failure leaves the other views. Returns why it failed. */
async function provideQueueStats(views: Views): Promise<string | undefined> {
  const { complete, extraTaken } = await views.inspect()
  // The server does not use this database.
  if (!complete) return undefined
  if (extraTaken.length > 0) return `the schema has another relation named ${extraTaken.join(' and ')}`
  try {
    await views.createExtra()
  } catch (error) {
    // Another process may have just created it.
    if ((await views.inspect()).hasQueueStats) return undefined
    if (isObject(error) && error.code === UNDEFINED_FUNCTION) return 'it needs a newer server'
    return `the view could not be created: ${messageOf(error)}. An administrator can run: ${views.extraStatement}`
  }
  return undefined
}

/** Dropping the schema resets pg-boss, as test suites do, but here it removes only the views. */
async function warnOfKeptQueues(session: Session, views: Views): Promise<void> {
  const queues = await listQueues(session, 1)
  // A process that started at the same time may have created the views, and then its queues.
  if (queues.length === 0 || (await views.inspect()).own.length > 0) return
  const { schema, databaseSchema = 'millpond' } = session.host.config
  const message =
    `Schema ${schema} has no views, but its queues exist. Dropping it deletes no queues, jobs or schedules, ` +
    `because they are stored in schema ${databaseSchema}. To start empty, call deleteQueue() for each queue, ` +
    `or stop the server and drop schema ${databaseSchema} too`
  session.alert('pg_boss_queues_kept', message, { schema })
}
