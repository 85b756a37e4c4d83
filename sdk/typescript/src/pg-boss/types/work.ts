/** Types for fetching jobs and for workers. */
/* eslint-disable @typescript-eslint/no-explicit-any -- handler results default to `any` in pg-boss's types */

import type { ConnectionOptions, Db } from '../../transactions/pg-boss-db.js'
import type { Job, JobWithMetadata } from './jobs.js'

export interface JobFetchOptions {
  /** Default 1. */
  batchSize?: number
  includeMetadata?: boolean
  /** Also fetches jobs that are not due yet. */
  ignoreStartAfter?: boolean
  minPriority?: number
  maxPriority?: number
  /** @deprecated Jobs are always fetched by priority. */
  priority?: boolean
  /** @deprecated Jobs of one priority are always fetched in creation order. */
  orderByCreatedOn?: boolean
}

export interface GroupConcurrencyConfig {
  default: number
  tiers?: Record<string, number>
}

export interface FetchGroupConcurrencyOptions {
  groupConcurrency?: number | GroupConcurrencyConfig
  ignoreGroups?: string[] | null
}

export type FetchOptions = JobFetchOptions & ConnectionOptions & FetchGroupConcurrencyOptions

export interface JobPollingOptions {
  /** Fetches at most once per interval (at least 0.5). By default a worker starts jobs as they arrive. */
  pollingIntervalSeconds?: number
  /** Validated only: a worker on a `notify` queue waits on the server and needs no fallback poll. */
  notifyPollingIntervalSeconds?: number
  /** Skips the interval after a full batch while more than this many jobs are ready. */
  burstWhenReadyExceeds?: number
  /** Skips the interval after a full batch, if `batchSize` is above 1. */
  burstWhenBatchFull?: boolean
}

export interface WorkConcurrencyOptions {
  /** The number of handlers that may run at once in this process. Default 1. */
  localConcurrency?: number
  /** The most active jobs per group in this process. */
  localGroupConcurrency?: number | GroupConcurrencyConfig
  /** The most active jobs per group across all processes. */
  groupConcurrency?: number | GroupConcurrencyConfig
}

export type WorkOptions = JobFetchOptions &
  JobPollingOptions &
  WorkConcurrencyOptions & {
    /** Default: half of the job's `heartbeatSeconds`. */
    heartbeatRefreshSeconds?: number
    /** The handler returns one `JobResult` per job. */
    perJobResults?: boolean
    /** Gives the handler a transaction that commits together with the job's completion. */
    transactional?: boolean
    /**
     * PostgreSQL's limit on that transaction: up to 2,147,483, or 0 for none. Default: `expireInSeconds` plus 5.
     * Required if that exceeds 24 hours.
     */
    transactionTimeoutSeconds?: number
  }

export type JobResultStatus = 'completed' | 'failed' | 'deadletter'

export interface JobResult<ResData = any> {
  id: string
  /** `deadletter` fails the job without its remaining retries. */
  status: JobResultStatus
  output?: ResData
}

export type WorkHandler<ReqData, ResData = any> = (jobs: Job<ReqData>[]) => Promise<ResData>
export type WorkWithMetadataHandler<ReqData, ResData = any> = (jobs: JobWithMetadata<ReqData>[]) => Promise<ResData>
export type PerJobWorkHandler<ReqData> = WorkHandler<ReqData, JobResult[]>
export type PerJobWorkWithMetadataHandler<ReqData> = WorkWithMetadataHandler<ReqData, JobResult[]>

type JobsFor<Options, Data> = Options extends { includeMetadata: true } ? JobWithMetadata<Data>[] : Job<Data>[]

/** The handler signature that a set of options calls for. */
export type WorkHandlerFor<Options extends WorkOptions, ReqData, ResData = any> = Options extends {
  transactional: true
}
  ? (jobs: JobsFor<Options, ReqData>, tx: Db) => Promise<ResData>
  : (jobs: JobsFor<Options, ReqData>) => Promise<Options extends { perJobResults: true } ? JobResult[] : ResData>

export interface OffWorkOptions {
  /** The ID that `work()` returned, or that of one of its loops. */
  id?: string
  /** Waits for running handlers. */
  wait?: boolean
}

export interface DrainOptions {
  /** When to return although work remains. Default: never. */
  timeoutSeconds?: number
}

export interface DrainResult {
  /** The number of attempts that handlers finished, including failed ones. */
  processed: number
  failed: number
  timedOut: boolean
}

export type WorkerState = 'created' | 'active' | 'stopping' | 'stopped'

/** The state of one worker loop. Times are milliseconds since the epoch. */
export interface WipData {
  id: string
  workId: string
  name: string
  options: WorkOptions
  state: WorkerState
  /** The number of jobs in its handler. */
  count: number
  createdOn: number
  lastFetchedOn: number | null
  lastJobStartedOn: number | null
  lastJobEndedOn: number | null
  lastJobDuration: number | null
  lastError: object | null
  lastErrorOn: number | null
}
