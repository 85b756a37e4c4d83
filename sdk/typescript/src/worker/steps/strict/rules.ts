/** The rules of workflows. They guess nothing: in case of doubt they refuse, and name the step and the remedy. */

import { checkBoolean, messageOf, refuseUnknown, TerminalError } from '../../../base/errors.js'
import { errorsIn } from '../../../base/stored-error.js'
import type { WorkflowStepOptions } from '../../../wire/step-types.js'
import { SnoozeError } from '../../delays.js'
import { labelOf, type Call, type Outcome } from '../call.js'
import { checkStepOptions, refusal, STEP_OPTIONS } from '../checks.js'
import { Departure, diagnosed, type Diagnosis } from '../errors.js'
import type { IdempotencyKey, StepRules, StoredResult } from '../rules.js'
import { enclosingStep } from '../run-step.js'
import type { StepRunner } from '../runner.js'
import type { Children, StoredStep, WorkflowSettings } from '../types.js'
import { describeError, restoreError } from './errors.js'
import { describeResult, restoreResult } from './results.js'
import { RefusedSignals } from './signals.js'

const GRACE_MS = 10_000
/** A test must see a departure before its own timeout. */
const TEST_GRACE_MS = 2000
/** The largest share of an attempt's remaining time that the grace takes, so that a departure is not taken for a timeout. */
const GRACE_SHARE_MAX = 0.9
const DEPARTURE_REMEDY = 'guard a change of the code with job.version, and compute names and children from steps alone'
const INPUT_REMEDY =
  'if a corrected input no longer needs it, cancel the job, and retry it with that input and the name in discard'
const UNSTORABLE_REMEDY =
  'return only values that can be restored; to go on without running the step again, give it discardResult: true and retry the job'

export class StrictRules implements StepRules {
  readonly expectsEveryStep = true
  readonly holdsFailures = true
  readonly unwindsSteps = false
  readonly unwindsOnHalt = false
  readonly signals: RefusedSignals
  readonly #runner: StepRunner
  readonly #workflow: WorkflowSettings
  readonly #retries: number
  readonly #steps: StoredStep[]
  /** By label. Only a wait can be followed by another. */
  readonly #calls = new Map<string, Call>()
  /** Set while a step's error is stored, which can have a restored one as its cause. */
  #isDescribing = false

  constructor(runner: StepRunner, steps: StoredStep[]) {
    const { job } = runner.journal
    this.#runner = runner
    this.#steps = steps
    this.#workflow = runner.settings.workflow as WorkflowSettings
    this.#retries = job.originalRetryLimit ?? job.retryLimit
    this.signals = new RefusedSignals(runner, steps, (step, problem) =>
      this.#departure({ cause: 'refused_signal', step }, problem)
    )
  }

  get mustStop(): boolean {
    return this.#runner.journal.stopProgress !== undefined || this.mustReplay
  }

  /** Under test, the handler runs again after each step, which shows a value that comes from outside the steps. */
  get mustReplay(): boolean {
    return this.#workflow.isUnderTest && this.#runner.hasEndedStep
  }

  get graceMs(): number {
    const { journal, lingerMs } = this.#runner
    const leastMs = this.#workflow.isUnderTest ? TEST_GRACE_MS : GRACE_MS
    return Math.min(Math.max(leastMs, lingerMs), journal.remainingMs * GRACE_SHARE_MAX)
  }

  /** Throws if the job has the steps of a task, which the rules of a workflow would misread. */
  checkJournal(): void {
    const step = this.#steps.find(({ kind }) => kind !== 'signal')
    if (!step || this.#runner.journal.job.workflow) return
    const remedy = 'declare the workflow under a new name, and keep the task until its jobs have finished'
    const problem = `a task has stored ${labelOf(step)}, and a workflow cannot continue its job`
    throw this.#departure({ cause: 'steps_of_task', step: step.name }, problem, remedy)
  }

  checkCall(call: Call): void {
    if (call.unwinds) throw new Error('a workflow has no sleep or waitForSignal; use sleepFor or receiveSignal')
    const earlier = this.#calls.get(call.label)
    this.#calls.set(call.label, call)
    if (!earlier) return
    if (call.kind !== 'wait')
      throw new Error(`the name is used twice; name each after its item or round, as in \`${call.name}-\${id}\``)
    if (!earlier.hasEnded && !earlier.hasLostRace)
      throw new Error('another wait for this signal is open; await that one first, or race it with job.race')
  }

  /** A compensation that ran for the retried failure would otherwise pass for that of a later one, and undo nothing. */
  checkOptional({ kind, name, stored }: Call): void {
    if (!stored || stored.superseded) return
    const wasStoredEarlier = ({ label, occurrence }: Call) =>
      this.#steps.some(
        (step) =>
          labelOf(step) === label && step.occurrence === occurrence && (step.optional || step.number < stored.number)
      )
    const later = this.#runner.failed.find((failed) => !wasStoredEarlier(failed))
    if (!later) return
    const problem = `it ran before a manual retry, and would not run again for the failure of ${later.label}`
    throw refusal(name, `${problem}; give it another name after that failure, and retry the job`, kind)
  }

  /** A failure waits for the running steps, so one of those would wait for it for ever. */
  checkAwaited({ label }: Call): void {
    const step = enclosingStep(this.#runner.journal.job)
    if (step) throw refusal(step.name, `it awaits ${label}; await that in the handler, before the step`)
  }

  optionsOf(given: WorkflowStepOptions): WorkflowStepOptions {
    refuseUnknown(given, [...STEP_OPTIONS, 'discardResult'])
    const { discardResult = false, ...rest } = given
    checkBoolean('discardResult', discardResult)
    checkStepOptions({ ...rest, retries: rest.retries ?? 0 })
    return { ...given, retries: given.retries ?? this.#retries }
  }

  checkChildren({ name, label, stored }: Call, { jobs, digests }: Children): void {
    if (!stored) return
    const earlier = stored.replay?.digests
    const isSame =
      stored.call?.total === jobs.length &&
      digests?.contents.ordered === earlier?.contents.ordered &&
      digests?.ids?.ordered === earlier?.ids?.ordered
    if (isSame) return
    if (stored.optional) {
      const remedy = 'to send them as well, put what has changed into its name, and retry the job'
      throw refusal(name, `its children have changed since a retry ran an earlier step again; ${remedy}`, 'call')
    }
    throw this.#departure({ cause: 'other_children', step: name }, `${label} has other children than in an earlier run`)
  }

  onMissing(step: StoredStep): void {
    const { waitingCall, ending } = this.#runner
    let instead = 'has not asked for it'
    if (waitingCall) instead = `reached ${waitingCall.label} without it`
    const thrown = ending?.status === 'rejected' ? messageOf(ending.reason) : undefined
    if (ending) instead = thrown === undefined ? 'ended without it' : `threw (${thrown}) before it`
    const problem = `an earlier run stored ${labelOf(step)}, but this one ${instead}`
    const remedy = this.#runner.journal.job.repaired ? `${DEPARTURE_REMEDY}; ${INPUT_REMEDY}` : DEPARTURE_REMEDY
    this.#runner.halt(this.#departure({ cause: 'missing_step', step: step.name, thrown }, problem, remedy))
  }

  passedOn(reason: unknown): Call[] {
    const { callsByError } = this.#runner
    return errorsIn(reason, callsByError).flatMap((error) => callsByError.get(error) ?? [])
  }

  checkThrown(reason: unknown): undefined {
    if (!(reason instanceof SnoozeError)) return
    const problem = 'a snooze outside a step would only replay the stored steps'
    throw new TerminalError(`${problem}; throw it inside the step that must run again, or use sleepFor`, {
      cause: reason
    })
  }

  keyOf({ occurrence }: Call): IdempotencyKey {
    return { occurrence }
  }

  describeResult(_: Call, result: unknown, { discardResult }: WorkflowStepOptions): StoredResult {
    if (discardResult && result !== undefined)
      return { json: undefined, replay: { unstorable: 'the result was discarded' } }
    return describeResult(result, this.#workflow.handles, this.#runner.journal.hidesValues ?? false)
  }

  describeError(error: unknown): unknown {
    this.#isDescribing = true
    try {
      return describeError(error, this.#runner.settings.errorsByKey ?? new Map())
    } finally {
      this.#isDescribing = false
    }
  }

  restore({ name }: Call, step: StoredStep, { discardResult }: WorkflowStepOptions): Outcome {
    const { settings } = this.#runner
    if (step.state === 'failed') {
      const refuse = (problem: string) => this.#refuse(name, problem)
      return { error: restoreError(step.replay?.thrown, settings.errorsByKey ?? new Map(), refuse) }
    }
    if (discardResult) return { value: undefined }
    const problem = step.replay?.unstorable
    if (problem) return { error: refusal(name, `it has run, but ${problem}; ${UNSTORABLE_REMEDY}`), halts: true }
    return { value: restoreResult(step, this.#workflow.handles) }
  }

  /** Once the handler has ended, only the worker, middleware and listeners read its error. */
  #refuse(name: string, problem: string): void {
    if (this.#isDescribing) throw refusal(name, problem)
    if (!this.#runner.ending) throw this.#runner.halt(refusal(name, problem))
  }

  /** A test has no other release to wait for. */
  #departure(diagnosis: Diagnosis, problem: string, remedy = DEPARTURE_REMEDY): TerminalError {
    const message = `${problem}; ${remedy}`
    return diagnosed(this.#workflow.isUnderTest ? new TerminalError(message) : new Departure(message), diagnosis)
  }
}
