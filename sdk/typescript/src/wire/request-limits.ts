/** Limits of one request to the HTTP job API. */

/** The maximum jobs in one request. */
export const JOBS_PER_REQUEST = 1000
/** The maximum size of one request body. */
export const BYTES_PER_REQUEST = 16 * 1024 * 1024
/** The maximum size of a chunk's JSON. */
export const CHUNK_BYTES_MAX = 64 * 1024
/** The maximum size of the JSON of a job's progress. */
export const PROGRESS_BYTES_MAX = 4096
/** The longest wait of a fetch or a watch. */
export const LONG_POLL_MS = 20_000
export const LONG_POLL = `${LONG_POLL_MS / 1000}s`
/** The maximum steps in one `:step`. */
export const STEPS_PER_REQUEST = 100
/** The maximum calls in one `jobs:combine`. */
export const CALLS_PER_REQUEST = 100
/** The maximum operations in one `jobs:commit`. */
export const STEPS_PER_COMMIT = 10_000

/** The longest delay and retention of a job. */
export const CENTURY_MS = 36_525 * 86_400_000

/** The largest cost of a job, and the largest `max` of a named limit. */
export const COST_MAX = 1e12
