export { TerminalError } from './attempt.js'
export { Millpond, type ClientOptions } from './client.js'
export type { CompleteOptions } from './completion.js'
export type { ConnectOptions, DatabaseConfig } from './connection.js'
export { RetryAfterError, SnoozeError } from './delays.js'
export { MillpondError, type Effect } from './errors.js'
export type { AttemptEvents, CompletedEvent, FailureEvent, Listener } from './events.js'
export type { BatchHandler, BatchHandlerContext, BatchWorkContext } from './handler.js'
export type { Handler, HandlerContext, JobContext, WorkContext } from './handler.js'
export { newJobId } from './ids.js'
export type { JobBatch } from './job-batches/handle.js'
export type * from './job-batches/types.js'
export { JobQueue } from './job-queue.js'
export type { Middleware, OutgoingJob, RunningAttempt } from './middleware.js'
export {
  Queue,
  type Lease,
  type LeaseOptions,
  type Message,
  type MessageOptions,
  type NackOptions,
  type QueueOptions
} from './queue.js'
export { SignalTimeoutError, SuspendedError } from './steps/errors.js'
export type * from './steps/types.js'
export type { JobHandle } from './tasks/handle.js'
export type { TaskJob } from './tasks/job.js'
export type { TaskInterval, TaskOptions, TaskSchedule } from './tasks/options.js'
export type { FlowBuilder, FlowJobOptions, JobHandles } from './tasks/prepared.js'
export type { ErrorClass } from './tasks/retry-filter.js'
export type { Json, StandardSchema } from './tasks/schema.js'
export type { EnqueueOptions, PreparedJob, Task, TaskHandler } from './tasks/task.js'
export type { TaskWorkers, WorkOptions } from './tasks/workers.js'
export type { Db, InTransaction } from './transactions/index.js'
export type * from './types.js'
export { Worker } from './worker.js'
export type { BatchWorkerOptions, StopOptions, WorkerOptions } from './worker.js'
