/** Types of the native client. Durations are milliseconds and times are `Date`s. */

export type { AttemptOutcome, JobState, JobStatus, Policy, RefusalReason } from './generated.js'
export type * from './types/flows.js'
export type * from './types/jobs.js'
export type * from './types/limits.js'
export type * from './types/options.js'
export type * from './types/queues.js'
export type * from './types/requests.js'
export type * from './types/schedules.js'
export type * from './types/statistics.js'
