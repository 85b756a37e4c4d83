export { TerminalError } from './worker/attempt.js'
export { Millpond, type ClientOptions } from './client.js'
export type { CompleteOptions } from './worker/completion.js'
export type { ConnectOptions, DatabaseConfig } from './http/connection.js'
export { RetryAfterError, SnoozeError } from './worker/delays.js'
export { MillpondError, type Effect } from './base/errors.js'
export type { AttemptEvents, CompletedEvent, FailureEvent, Listener } from './send/events.js'
export type { BatchHandler, BatchHandlerContext, BatchWorkContext } from './queues/handler.js'
export type { Handler, HandlerContext, JobContext, WorkContext } from './queues/handler.js'
export { newJobId } from './base/ids.js'
export type { JobBatch } from './queues/job-batches/handle.js'
export type * from './queues/job-batches/types.js'
export { JobQueue } from './queues/job-queue.js'
export type { Middleware, OutgoingJob, RunningAttempt } from './send/middleware.js'
export {
  Queue,
  type Lease,
  type LeaseOptions,
  type Message,
  type MessageOptions,
  type NackOptions,
  type QueueOptions
} from './queues/queue.js'
export { SignalTimeoutError, SuspendedError } from './worker/steps/errors.js'
export type * from './wire/step-types.js'
export type { JobHandle } from './tasks/handle.js'
export type { TaskJob } from './tasks/job.js'
export type { TaskInterval, TaskOptions, TaskSchedule } from './tasks/options.js'
export type { FlowBuilder, FlowJobOptions, JobHandles } from './tasks/prepared.js'
export type { ErrorClass } from './tasks/retry-filter.js'
export type { Json, StandardSchema } from './wire/schema.js'
export type { EnqueueOptions, PreparedJob, Task, TaskHandler } from './tasks/task.js'
export type { TaskWorkers, WorkOptions } from './tasks/workers.js'
export type { Db, InTransaction } from './transactions/index.js'
export type * from './wire/types.js'
export { Worker } from './worker/worker.js'
export type { BatchWorkerOptions, StopOptions, WorkerOptions } from './worker/worker.js'
