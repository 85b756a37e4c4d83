/** The calls of `Task.run`. Each child's handler or stub runs once, in place and in order. */

import { hasCode, TerminalError } from '../base/errors.js'
import { newJobId } from '../base/ids.js'
import { isError, storedError } from '../base/stored-error.js'
import { isRecording, record } from '../http/recording.js'
import { checkJob, type CheckedJob } from '../queues/job-batches/pages.js'
import type { BatchJob, TaskSender } from '../queues/job-batches/types.js'
import { asJson } from '../wire/schema.js'
import type { Job } from '../wire/types.js'
import { refusal, resultJson } from '../worker/steps/checks.js'
import { CallTimeoutError } from '../worker/steps/errors.js'
import type { ChildOutcome, Children } from '../worker/steps/types.js'
import { storedOptions } from './local-job.js'

/** The server's limit. */
const DEPTH_MAX = 100

type Parent = Partial<Pick<Job, 'queue' | 'id' | 'group' | 'caller'>> & { signals?: object }
type Child = CheckedJob & { index: number; id: string }

/** A mistake in the test. It is no failure of a child, which a caller could catch. */
class StubError extends TerminalError {
  constructor(name: string, problem: string) {
    super(refusal(name, problem, 'call').message)
  }
}

/** @internal */
export class LocalCalls {
  readonly #registry: TaskSender
  readonly #parent: Parent
  readonly #stubs: Record<string, unknown>

  constructor(registry: TaskSender, parent: Parent, stubs: Record<string, unknown>) {
    this.#registry = registry
    this.#parent = parent
    this.#stubs = stubs
  }

  async run(name: string, children: Children): Promise<ChildOutcome[] | 'timed_out'> {
    const isStubbed = Object.hasOwn(this.#stubs, name)
    const outcomes: ChildOutcome[] = []
    for (const child of await this.#check(name, children)) {
      const { index, queue, id } = child
      if (isRecording()) record(queue, child.job)
      const run = isStubbed ? this.#stubOf(name, child, children) : this.#handlerOf(name, child)
      try {
        const result = await run()
        if (isStubbed && isError(result)) throw result
        const json = resultJson(result)
        outcomes.push({ index, queue, id, state: 'completed', output: json && (JSON.parse(json) as unknown) })
      } catch (error) {
        if (error instanceof StubError) throw error
        if (isStubbed && error instanceof CallTimeoutError) return 'timed_out'
        outcomes.push({ index, queue, id, state: 'failed', output: storedError(error) })
      }
    }
    return outcomes
  }

  async #check(name: string, { jobs }: Children): Promise<Child[]> {
    const check = async (given: unknown, index: number) => {
      const checked = await checkJob(this.#registry.session, given as BatchJob, `jobs[${index}]`)
      return { ...checked, index, id: checked.job.id ?? newJobId() }
    }
    try {
      return await Promise.all(jobs.map(check))
    } catch (error) {
      throw hasCode(error, 'invalid_field') ? refusal(name, error, 'call') : error
    }
  }

  #stubOf(name: string, { job, index }: Child, { jobs, returns }: Children): () => unknown {
    const stub = this.#stubs[name]
    if (typeof stub === 'function') return () => (stub as (input: unknown) => unknown)(asJson(job.data))
    if (returns === 'one' || isError(stub)) return () => stub
    if (Array.isArray(stub) && stub.length === jobs.length) return () => stub[index] as unknown
    throw new StubError(name, `its stub must be a function or an array of ${jobs.length} results`)
  }

  #handlerOf(name: string, { queue, id, job }: Child): () => unknown {
    const parent = this.#parent
    const task = this.#registry.tasks.get(queue)
    if (!task?.hasHandler)
      throw new StubError(name, `${queue} has no handler here; pass a stub in the option steps of run`)
    const caller = { queue: parent.queue, id: parent.id, name, depth: (parent.caller?.depth ?? 0) + 1 }
    if (caller.depth > DEPTH_MAX)
      throw refusal(name, `its depth is ${caller.depth}, and the limit is ${DEPTH_MAX}`, 'call')
    const fields = {
      ...storedOptions(job),
      id,
      caller,
      group: job.group ?? parent.group,
      steps: this.#stubs,
      signals: parent.signals
    }
    return () => task.run(job.data as never, fields)
  }
}
