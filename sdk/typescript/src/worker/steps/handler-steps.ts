/** Runs a handler with its steps, and chooses their rules. A job that uses none gets no runner and no journal. */

import { callerNames } from '../../base/callers.js'
import { checkFunction, invalidField, isObject } from '../../base/errors.js'
import { errorsIn } from '../../base/stored-error.js'
import { isPromise } from '../../wire/schema.js'
import { checkName, declaredSchema } from '../../wire/signals.js'
import type { CallOptions, Steps, WaitOptions, Waits } from '../../wire/step-types.js'
import type { Origin } from '../chunks.js'
import type { StepFailure } from '../settlement.js'
import type { Call } from './call.js'
import { checked, childrenOf, sleepForMs, sleepMs, sleepUntilMs, waitMs } from './checks.js'
import { endReturned, endThrown } from './ending.js'
import { InferredRules } from './inferred/rules.js'
import { Race } from './race.js'
import { enclosingStep, isInStep, RunSteps } from './run-step.js'
import { StepRunner } from './runner.js'
import { changesOf, restore, snapshot, UNCHANGED, unstorablePath } from './snapshot.js'
import { StrictRules } from './strict/rules.js'
import type { Journal, StepKey, StepSettings, StoredJournal, StoredStep, WorkflowSettings, Write } from './types.js'
import { WaitSteps } from './waits.js'

const EMPTY: StoredJournal = { steps: [] }

/** The public signatures are in `queues/calls/types.ts`, which this folder may not import. */
type UntypedCall = (name: string, jobs: unknown, options?: CallOptions) => Promise<never>
/** Checks a call's arguments, and returns the function that executes it. */
type Prepare = (call: Call, parts: Parts) => () => Promise<void>

type OpenJournal = (workflow?: WorkflowSettings) => Journal

interface Parts {
  runner: StepRunner
  runs: RunSteps
  waits: WaitSteps
}

/** Awaits a handler under a name that survives minifying, so that `isInHandler` finds it in async stacks. */
const callHandler = Object.defineProperty(async (handler: () => unknown) => await handler(), 'name', {
  value: 'millpondHandler'
})

/** Lets `isInHandler` skip its stack trace in a process that runs no handlers. */
let hasRunHandler = false

/** Returns whether the caller is a handler, or something that one awaits. */
export function isInHandler(): boolean {
  return hasRunHandler && (isInStep() || callerNames().includes(callHandler.name))
}

export class HandlerSteps {
  readonly calls = {
    step: (name, run, options = {}) =>
      this.#call('run', name, false, (call, { runner, runs }) => {
        checkFunction('run', run)
        const complete = runner.rules.optionsOf(options)
        return () => runs.work(call, run, complete)
      }),
    sleepFor: (name, durationMs) => this.#sleep(name, false, () => sleepForMs(durationMs)),
    sleepUntil: (name, time) => this.#sleep(name, false, () => sleepUntilMs(time)),
    receiveSignal: (name: string, options?: WaitOptions) => this.#wait(name, false, options),
    call: (name, job, options) => this.#callJobs(name, [job], 'one', options),
    callAll: (name, jobs, options) => this.#callJobs(name, jobs, 'all', options),
    race: (branches: object) => this.#race(branches),
    sleep: (name, until) => this.#sleep(name, true, () => sleepMs(until)),
    waitForSignal: (name: string, options?: WaitOptions) => this.#wait(name, true, options)
  } as Steps & Waits & Record<'call' | 'callAll', UntypedCall>
  /** Set when the handler has thrown. */
  failure: StepFailure | undefined
  readonly #openJournal: OpenJournal
  readonly #stored: StoredJournal
  /** The input before and after parsing, as snapshots, because the schema and the handler can mutate it. */
  #input: { given: unknown; parsed: unknown } | undefined
  #settings: StepSettings | undefined
  #parts: Parts | undefined
  #firstEmittingOrder: number | undefined
  #hasWarnedOfEmit = false
  /** Ends `run`. It is unset once the handler has ended or was left behind. */
  #resolve: ((result: unknown) => void) | undefined

  constructor(openJournal: OpenJournal, stored = EMPTY) {
    this.#openJournal = openJournal
    this.#stored = stored
  }

  /** Whether an earlier run has already executed the code that the handler is in. */
  get isRetracing(): boolean {
    return this.#parts?.runner.isRetracing ?? this.#stored.steps.some(({ kind }) => kind !== 'signal')
  }

  get isInStep(): boolean {
    return Boolean(this.#parts && enclosingStep(this.#parts.runner.journal.job))
  }

  /** The order of the last outcome that the handler has received. */
  get receivedOrder(): number {
    return this.#parts?.runner.sequence.receivedOrder ?? 0
  }

  /** When the server has noted that outcome. */
  get receivedEndTime(): Date | undefined {
    return this.#parts?.runner.lastDelivered?.stored?.endTime
  }

  get isSuspended(): boolean {
    return this.#parts?.runner.state.name === 'suspended'
  }

  /** What the handler has thrown, unless that passes on the error of a step, wait or call. */
  get ownError(): { reason: unknown } | undefined {
    const runner = this.#parts?.runner
    const ending = runner?.ending
    return ending?.status === 'rejected' && runner?.rules.passedOn(ending.reason).length === 0 ? ending : undefined
  }

  /** Applies a task's options. It must precede the handler's first call. */
  configure(settings: StepSettings | undefined): void {
    this.#settings = settings
  }

  /** Calls a workflow's own code. From here on, ending without the stored steps is a departure. */
  enterWorkflow(handler: () => unknown): unknown {
    const { runner } = this.#open()
    try {
      ;(runner.rules as StrictRules).checkJournal()
    } catch (departure) {
      throw runner.halt(departure)
    }
    return handler()
  }

  /** Resolves once the handler may complete its job, or has departed. Returns no promise if it need not wait. */
  untilAllAsked(): Promise<void> | undefined {
    return this.#parts?.runner.untilAllAsked()
  }

  /** Runs the handler, and returns its result. A suspension resolves with none, and need not wait for the handler. */
  run(handler: () => unknown): Promise<unknown> {
    hasRunHandler = true
    return new Promise((resolve) => {
      this.#resolve = resolve
      callHandler(handler).then(
        (value) => (this.#parts ? this.#onEnd({ status: 'fulfilled', value }) : resolve(value)),
        (reason: unknown) => this.#onEnd({ status: 'rejected', reason })
      )
    })
  }

  /**
   * Returns the job's stored input, or else the result of `parse`. With `sharesSchema`, a failure task gets the stored
   * input of the job that failed, which can have generated defaults.
   */
  input(data: unknown, parse: () => unknown, sharesSchema: boolean): unknown {
    const stored = this.#stored.input?.parsed
    if (stored !== undefined) return restore(stored, data)
    const given = snapshot(data)
    const keep = (input: unknown) => {
      this.#input = { given, parsed: snapshot(input) }
      return input
    }
    const inherited = sharesSchema ? this.#stored.sourceInput?.parsed : undefined
    const input = inherited === undefined ? parse() : restore(inherited, data)
    return isPromise(input) ? input.then(keep) : keep(input)
  }

  /** Warns if the parsed input cannot be stored, and returns whether it has. `earlier` names the previous parse. */
  warnOfUnstorable(input: unknown, earlier: string): boolean {
    if (!this.#input || this.#inputWrite()) return false
    const journal = this.#openJournal()
    // A key can be part of the data.
    const path = journal.hidesValues ? 'a part of it' : unstorablePath(input, 'input')
    const reason = this.#input.parsed === undefined ? `${path} is not plain data` : 'parsing changes over 1 MiB of it'
    const problem = `the input was parsed again, so any generated default differs from that of ${earlier}`
    const remedy = 'convert that part in the handler instead of the schema, or have the sender generate the value'
    journal.warn(`${problem}: it cannot be stored, because ${reason}; ${remedy}`)
    return true
  }

  /** Stores a parsed input that differs from the job's data, ahead of any step. Returns no promise if there is none. */
  saveInput(): Promise<void> | undefined {
    const write = this.#inputWrite()
    if (!write || write.replay?.parsed === UNCHANGED) return undefined
    this.#input = undefined
    const journal = this.#openJournal()
    return journal.store(write).then(() => journal.throwIfEnded())
  }

  /** Returns the origin of a chunk that the caller emits, or nothing if the stream keeps it from an earlier run. */
  chunkOrigin(): Origin | undefined {
    const runner = this.#parts?.runner
    const step = runner && enclosingStep(runner.journal.job)
    if (step) return { step: { name: step.name, occurrence: step.occurrence, try: step.try } }
    if (runner) this.#warnOfParallelEmit(runner)
    this.#firstEmittingOrder ??= firstEmittingOrder(this.#stored.steps)
    const after = runner?.sequence.receivedOrder ?? 0
    return after < this.#firstEmittingOrder ? undefined : { after }
  }

  /** Ends the run from outside. A workflow's promises stay pending. */
  halt(reason: unknown): void {
    this.#parts?.runner.halt(reason)
  }

  /** Wakes the job if it is suspended, because the handler has gone on and reached `subject`. */
  noteActivity(subject: string): void {
    const state = this.#parts?.runner.state
    if (state?.name === 'suspended') state.suspension.noteActivity(subject)
  }

  /** A later run cannot tell how far one branch had come when the outcome of another was stored. */
  #warnOfParallelEmit(runner: StepRunner): void {
    const call = this.#hasWarnedOfEmit ? undefined : runner.callInFlight
    if (!call) return
    this.#hasWarnedOfEmit = true
    const problem = `emit() was called outside a step while ${call.label} was in flight`
    runner.journal.warn(`${problem}, so a later run can repeat or lose the chunk; emit inside a step`)
  }

  #inputWrite(): Write | undefined {
    const parsed = this.#input && changesOf(this.#input.parsed, this.#input.given)
    return parsed === undefined ? undefined : { kind: 'input', name: 'input', replay: { parsed } }
  }

  #open(): Parts {
    if (this.#parts) return this.#parts
    const leave = () => this.#end({ status: 'fulfilled', value: undefined })
    const settings = this.#settings ?? {}
    const rules = settings.workflow ? StrictRules : InferredRules
    const runner = new StepRunner(this.#openJournal(settings.workflow), this.#stored, settings, rules, leave)
    runner.unsaved.addInput(this.#inputWrite())
    this.#parts = { runner, runs: new RunSteps(runner), waits: new WaitSteps(runner) }
    return this.#parts
  }

  #call(kind: StepKey['kind'], name: string, unwinds: boolean, prepare: Prepare) {
    const parts = this.#open()
    const check = (call: Call) => {
      checkName(name)
      parts.runs.refuseNested()
      parts.runner.rules.checkCall?.(call)
      return prepare(call, parts)
    }
    return parts.runner.call(kind, name, unwinds, (call) => checked(name, () => check(call), kind))
  }

  #sleep(name: string, unwinds: boolean, check: () => number): Promise<unknown> {
    return this.#call('sleep', name, unwinds, (call, { waits }) => {
      const durationMs = check()
      return () => waits.work(call, { durationMs })
    })
  }

  #wait(name: string, unwinds: boolean, options: WaitOptions = {}): Promise<unknown> {
    return this.#call('wait', name, unwinds, (call, { waits }) => {
      const timeoutMs = waitMs(options)
      const declared = declaredSchema(this.#settings?.signals, name)
      return () => waits.work(call, { durationMs: timeoutMs, schema: options.schema ?? declared })
    })
  }

  #callJobs(name: string, jobs: unknown, returns: 'one' | 'all', options: CallOptions = {}): Promise<unknown> {
    return this.#call('call', name, false, (call, { waits }) => {
      const children = childrenOf(jobs, returns, options)
      return () => waits.work(call, { children })
    })
  }

  #race(branches: unknown): Promise<unknown> {
    const { runner } = this.#open()
    const promises = isObject(branches) && !isPromise(branches) ? Object.values(branches) : []
    if (promises.length === 0 || !promises.every(isPromise)) {
      return this.#call('run', 'race', false, () => {
        throw invalidField('branches', branches, 'an array or object of one or more promises')
      })
    }
    runner.rules.noteFeature?.('race')
    const keys = Array.isArray(branches) ? undefined : Object.keys(branches as object)
    const warn = (index: number) => {
      if (!runner.hasAdvanced && !runner.hasRunStep) return
      const problem = `branch ${JSON.stringify(keys?.[index] ?? index)} has lost a job.race but goes on`
      runner.journal.warn(`${problem}; only a single step, sleep, wait, call or race can be ended`)
    }
    return new Race(promises, (value, index) => (keys ? { key: keys[index], value } : value), warn).promise
  }

  #onEnd(outcome: PromiseSettledResult<unknown>): void {
    const runner = this.#parts?.runner
    if (runner) runner.ending = outcome
    // A slow branch can still ask for its stored step.
    const asking = runner?.untilAllAsked()
    if (asking) return void asking.then(() => this.#end(outcome))
    if (runner?.state.name === 'suspended') {
      const { suspension } = runner.state
      const reason: unknown = outcome.status === 'rejected' && outcome.reason
      const hasUnwound = suspension.unwinds && errorsIn(reason).includes(suspension.reason)
      // Until `run` has ended, a step's error fails the attempt instead, so the job needs no wake.
      if (this.#resolve && runner.rules.passedOn(reason).length > 0) suspension.close()
      else if (!hasUnwound) suspension.noteActivity('the end of the handler')
    }
    this.#end(outcome)
  }

  #end(outcome: PromiseSettledResult<unknown>): void {
    const resolve = this.#resolve
    this.#resolve = undefined
    resolve?.(this.#finish(outcome))
  }

  async #finish(outcome: PromiseSettledResult<unknown>): Promise<unknown> {
    const runner = this.#parts?.runner
    if (!runner) throw (outcome as PromiseRejectedResult).reason
    const passed = outcome.status === 'rejected' ? runner.rules.passedOn(outcome.reason) : []
    const last = runner.sequence.current
    const missing = runner.history.missingAfter(0)
    const open = await runner.drain(outcome.status === 'fulfilled', passed)
    const { state, journal } = runner
    if (state.name === 'halted' && !state.yieldsToStepError) throw state.reason
    if (state.name === 'halted' && !(outcome.status === 'rejected' && runner.callsByError.has(outcome.reason))) {
      // The rules have refused a repeated step, whatever the handler made of that. The cause is the error to retry.
      const failure = await endThrown(runner, state.reason, runner.rules.passedOn(state.reason))
      journal.blame?.(state.reason, { ...failure, isRefusedRepeat: true })
      throw state.reason
    }
    if (state.name === 'suspended' && passed.length === 0) return undefined
    if (outcome.status === 'fulfilled') {
      this.#parts?.waits.warnOfUnawaited()
      if (missing) runner.rules.onMissing(missing)
      await endReturned(runner, open)
      return outcome.value
    }
    journal.undecide()
    const failure = await endThrown(runner, outcome.reason, passed, last)
    if (failure.usesNoAttempt) return journal.decide(outcome.reason, { stepFailure: failure })
    this.failure = failure
    throw outcome.reason
  }
}

/** Returns the order from which chunks outside steps are emitted. The stream has kept the earlier ones. */
function firstEmittingOrder(steps: StoredStep[]): number {
  const lastReplayed = Math.max(0, ...steps.map(({ order = 0, superseded }) => (superseded ? 0 : order)))
  return Math.min(lastReplayed, ...steps.flatMap(({ order, superseded }) => (superseded && order ? [order] : [])))
}
