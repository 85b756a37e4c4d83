/** `Task.run`: calls a handler without a server. A workflow runs again after each step, as it can on a worker. */

import { checkObject, invalidField } from '../base/errors.js'
import { recordSends, type RecordedSend } from '../http/recording.js'
import type { JobBatch } from '../queues/job-batches/handle.js'
import type { TaskSender } from '../queues/job-batches/types.js'
import { asJson, parse } from '../wire/schema.js'
import type { Steps } from '../wire/step-types.js'
import { HandlerSteps } from '../worker/steps/handler-steps.js'
import { LocalJournal } from '../worker/steps/local.js'
import { restore, snapshot } from '../worker/steps/snapshot.js'
import type { StepSettings } from '../worker/steps/types.js'
import { costOf } from './cost.js'
import type { TaskJob } from './job.js'
import { LocalCalls } from './local-calls.js'
import { localJob } from './local-job.js'
import { LocalStream } from './local-stream.js'
import type { Settings } from './options.js'

/** The parts of a running job that a unit test provides. */
export type JobStub = Partial<Omit<TaskJob, 'batch'>> & {
  batch?: Partial<JobBatch> | undefined
  /** The `job.version` of a workflow. Default: its own. */
  version?: number
  /**
   * Receives the handler's sends, and no call reaches a server. Default: calls go to the client's server.
   *
   * Each is `{ queue, data, options }`, including the jobs of flows, batches and calls. Other calls, such as `result`,
   * reject with `invalid_state`.
   */
  sent?: RecordedSend[]
  /** Receives the values that the handler emits, except those that `discardFailedChunks` removes. */
  emitted?: unknown[]
  /**
   * Replaces each step or call of these names with a result, or with a function. That of a call gets the input of each
   * child in turn. The result of `callAll` is an array. An error, given or thrown, fails the child, and
   * `new CallTimeoutError(name)` times the call out.
   */
  steps?: Record<string, unknown>
  /**
   * The data that the first wait for each name receives. Other waits time out at once, or fail with
   * `invalid_state` if they have no timeout.
   */
  signals?: Record<string, unknown>
}

interface LocalTask {
  name: string
  registry: TaskSender
  settings: Settings
  stepSettings: StepSettings
  handler: (input: unknown, job: TaskJob) => unknown
}

/** @internal */
export async function runLocally(task: LocalTask, input: unknown, overrides: JobStub): Promise<unknown> {
  const { sent, emitted = [], steps: stubs = {}, ...fields } = overrides
  if (sent !== undefined && !Array.isArray(sent)) throw invalidField('sent', sent, 'an array')
  if (!Array.isArray(emitted)) throw invalidField('emitted', emitted, 'an array')
  checkObject('steps', stubs)
  const { name, settings } = task
  const { schema, cost, version } = settings
  const subject = `the input of task ${name}`
  const data = asJson(input)
  const stream = new LocalStream(name, emitted)
  const parsed = schema ? await parse(schema, data, { subject }) : data
  const fetched = localJob(name, settings, data)
  if (cost && fields.cost === undefined) fetched.cost = costOf(cost, parsed, { subject, hidesValues: false })
  const job: JobStub = {
    ...fetched,
    ...(version !== undefined && { version }),
    signal: new AbortController().signal,
    ...{ progress() {}, log() {}, complete: ({ output }) => Promise.resolve(output as never) },
    parentOutputs: () => Promise.resolve({} as never),
    ...fields
  }
  const calls = new LocalCalls(task.registry, job, stubs)
  const { retryLimit = fetched.retryLimit } = job
  const stored = { queue: name, retryCount: 0, retryLimit, workflow: task.stepSettings.workflow }
  const journal = new LocalJournal(String(job.id), stored, job.signals ?? {}, calls.run.bind(calls), stream)
  const run = () => runUntilEnded(task, parsed, { job, stubs, journal, stream })
  try {
    return await (sent ? recordSends(sent, run) : run())
  } finally {
    stream.end()
  }
}

interface Run {
  job: JobStub
  stubs: Record<string, unknown>
  journal: LocalJournal
  stream: LocalStream
}

async function runUntilEnded({ handler, stepSettings }: LocalTask, parsed: unknown, run: Run): Promise<unknown> {
  // Each run gets the input as the first did, unless it cannot be copied.
  const saved = snapshot(parsed)
  for (let input = parsed; ; input = saved === undefined ? parsed : restore(saved)) {
    const steps = new HandlerSteps(() => run.journal, run.journal.load())
    steps.configure(stepSettings)
    const call = () => handler(input, jobOf(steps, run))
    const result = await steps.run(stepSettings.workflow ? () => steps.enterWorkflow(call) : call)
    if (!steps.isSuspended) return result
    run.stream.endRun()
  }
}

function jobOf(steps: HandlerSteps, { job, stubs, stream }: Run): TaskJob {
  const unlessReplayed =
    <Value>(report: ((value: Value) => void) | undefined) =>
    (value: Value) =>
      steps.isRetracing ? undefined : report?.(value)
  return {
    ...steps.calls,
    step: withStubs(steps.calls.step, stubs),
    emit: (value) => stream.emit(value, steps.chunkOrigin()),
    ...job,
    ...(steps.isRetracing && { log: unlessReplayed(job.log), progress: unlessReplayed(job.progress) })
  } as TaskJob
}

function withStubs(step: Steps['step'], stubs: Record<string, unknown>): Steps['step'] {
  return (name, run, options) => {
    if (!Object.hasOwn(stubs, name)) return step(name, run, options)
    const stub = stubs[name]
    return step(name, (typeof stub === 'function' ? stub : () => stub) as typeof run, options)
  }
}
