/** The public types, under the names that pg-boss gives them. */

export type * from '../../transactions/pg-boss-db.js'
export type * from './instance.js'
export type * from './jobs.js'
export type * from './maintenance.js'
export type * from './queues.js'
export type * from './schedules.js'
export type * from './warnings.js'
export type * from './work.js'
