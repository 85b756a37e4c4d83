/** What a viewer of a job receives. */

import type { JobWait } from '../wire/step-types.js'
import type { JobState, JobStatus } from '../wire/types.js'

/**
 * One event of a job. Pass its `id` as `after` to resume behind it. `Chunk` is not checked at run time. Servers before
 * 0.6.0 send no `task` or `status`.
 */
export type JobEvent<Result = unknown, Chunk = unknown> = { id: string } & (
  | {
      type: 'state'
      task?: string
      state: JobState
      status?: JobStatus
      attempt: number
      waitingFor?: JobWait
      startAt?: Date
    }
  | { type: 'position'; ahead: number; capped?: boolean; estimated?: boolean; startTime?: Date }
  | { type: 'progress'; progress: unknown }
  | { type: 'chunk'; data: Chunk; run: number; source: string; step?: string }
  | { type: 'discard'; sources?: string[]; run?: number; all?: boolean }
  | { type: 'gap'; reason: 'dropped' | 'limit'; source: string }
  | { type: 'result'; task?: string; state: 'completed'; status?: 'completed'; output: Result; outputError?: string }
  | { type: 'result'; task?: string; state: 'failed' | 'cancelled'; status?: 'failed' | 'cancelled'; output?: unknown }
)

export interface EventsOptions {
  /** The `id` of the last event that the viewer has. Default: start with the first chunk. */
  after?: string | undefined
  /** Ends the iteration, which throws the signal's reason. */
  signal?: AbortSignal | undefined
}

export interface EventsResponseOptions {
  /**
   * Ends the response after this time, and a browser then resumes it. Many web servers do not stop while a response is
   * open, so 20,000 suits a stop timeout of 30 s. Default: no limit, because a client such as curl does not reconnect.
   */
  maxMs?: number | undefined
}

/** The parts of a web `Request` that `eventsResponse` reads. */
export interface EventsRequest {
  headers: { get(name: string): string | null }
  /** A URL, or a path with its query. */
  url?: string | undefined
  signal?: AbortSignal | undefined
}
