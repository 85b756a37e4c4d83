/** `millpond/edge`: the sending side of tasks, for runtimes that have `fetch` but not Node's modules. */

export { MillpondError, type Effect } from '../base/errors.js'
export { newJobId } from '../base/ids.js'
export { CodecError, type Codec } from '../codec/envelope.js'
export type * from '../follow/types.js'
export type { JobHandle } from '../tasks/handle.js'
export type { Limit } from '../tasks/limit.js'
export type { Json, StandardSchema } from '../wire/schema.js'
export type {
  JobStep,
  RepairOptions,
  RetryOptions,
  SentSignal,
  SignalOptions,
  SignalSchemas
} from '../wire/step-types.js'
export type {
  ConcurrencyLimitOptions,
  Job,
  JobState,
  JobStatus,
  LimitInfo,
  LimitOptions,
  ResultOptions
} from '../wire/types.js'
export { Millpond, type ClientOptions } from './client.js'
export type { EnqueueOptions, Task, TaskOptions } from './task.js'
