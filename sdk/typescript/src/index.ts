export { TerminalError } from './attempt.js'
export { Millpond, type ClientOptions } from './client.js'
export type { ConnectOptions, DatabaseConfig } from './connection.js'
export { RetryAfterError, SnoozeError } from './delays.js'
export { MillpondError, type Effect } from './errors.js'
export type { BatchHandler, BatchHandlerContext, Handler, HandlerContext, JobContext } from './handler.js'
export { newJobId } from './ids.js'
export { JobQueue } from './job-queue.js'
export {
  Queue,
  type Lease,
  type LeaseOptions,
  type Message,
  type MessageOptions,
  type NackOptions,
  type QueueOptions
} from './queue.js'
export type * from './types.js'
export { Worker } from './worker.js'
export type { BatchWorkerOptions, StopOptions, WorkerOptions } from './worker.js'
