/** The calls of one run of a handler, and the decision to suspend its job. README.md explains the parts. */

import { AsyncResource } from 'node:async_hooks'

import { clearTimeout, setImmediate, setTimeout } from '../../base/clock.js'
import { hasCode, MillpondError } from '../../base/errors.js'
import { CallLinger } from './call-linger.js'
import { Call, numbersOf, type Outcome } from './call.js'
import { HeldFailures } from './held.js'
import { History } from './history.js'
import { Parked } from './parked.js'
import type { StepRules } from './rules.js'
import { Sequence } from './sequence.js'
import { hasSiblings } from './siblings.js'
import { ignoreUnhandledSuspensions, RECHECK_MS, Suspension } from './suspension.js'
import type { Journal, StepKey, StepSettings, StoredJournal, StoredStep, Write } from './types.js'
import { Unsaved } from './unsaved.js'

/** After this many refused calls, further ones never settle, or a loop that catches every error would spin. */
const REFUSED_CALLS_MAX = 10
/** How long a suspension waits after an outcome, so that the branch that received it can make a quick query. */
const BRANCH_LINGER_MS = 50
/** The largest share of an attempt's remaining time for which an idle handler keeps its worker. */
const LINGER_SHARE_MAX = 0.9

/** Once the runner is suspended or halted, no further step starts, and that settles the job whatever the handler does. */
type RunnerState =
  | { name: 'running' }
  | { name: 'suspended'; suspension: Suspension }
  | { name: 'halted'; reason: unknown; yieldsToStepError: boolean }

/** A period in which the handler only waits. `isForCall`: it lasts only because of `CallLinger`. */
interface Idle {
  timer?: NodeJS.Timeout
  isForCall: boolean
}

type RulesClass = new (runner: StepRunner, steps: StoredStep[]) => StepRules

export class StepRunner {
  readonly journal: Journal
  readonly settings: StepSettings
  readonly rules: StepRules
  readonly history: History
  readonly sequence: Sequence
  readonly unsaved: Unsaved
  readonly parked: Parked
  /** The calls that have thrown, in that order. */
  readonly failed: Call[] = []
  /** The call that threw each error, or returned it among the results of a `settled` call. */
  readonly callsByError = new Map<unknown, Call>()
  /** How long an idle handler keeps its worker, because a branch was still busy in an earlier run. */
  readonly lingerMs: number
  /** How the handler has ended, from the moment that it has. */
  ending: PromiseSettledResult<unknown> | undefined
  isReplaying: boolean
  hasRunStep = false
  hasEndedStep = false
  /** Whether this run has done anything besides replaying outcomes and receiving those of failed waits. */
  hasAdvanced = false
  /** The `position` of each call whose outcome the handler has received. */
  readonly deliveredPositions = new Set<number>()
  /** The greatest `position` of a sleep or wait that has ended. */
  lastWaitPosition = -1
  lastDelivered: Call | undefined
  #state: RunnerState = { name: 'running' }
  /** `threw_replayed`: the handler has passed on a failure that an earlier run stored. */
  #handlerState: 'running' | 'returned' | 'threw' | 'threw_replayed' = 'running'
  /** Ends the attempt without waiting for its handler. */
  readonly #leave: () => void
  /** The calls whose function is running, or whose outcome is being stored or delivered. */
  readonly #active = new Set<Call>()
  /** The calls that `History.claim` cannot give an occurrence yet, each with the function that starts it. */
  readonly #unnumbered = new Map<Call, () => void>()
  /** The calls that go on once nothing is left to replay. */
  readonly #postponed = new Map<Call, () => void>()
  readonly #held = new HeldFailures()
  /** These resume the callers of `untilAllAsked`. */
  #onAllAsked: (() => void)[] = []
  /** The calls that go on once something awaits them. */
  readonly #dormant = new Map<Call, () => void>()
  /** The steps that are left to the next run, each with its `SnoozeError` unless the worker is stopping. */
  readonly #declined = new Map<Call, unknown>()
  /** Set from when the handler only waits until the job is suspended. A new object marks each such period. */
  #idle: Idle | undefined
  readonly #callLinger: CallLinger
  /** The value of `sequence.position` when the handler last awaited a call. */
  #awaitedAt = 0
  /** Resumes `drain`. */
  #onDrained: (() => void) | undefined
  /** The steps that were dropped because the handler ended before their next try. */
  readonly #late: Call[] = []
  #refusedCalls = 0

  constructor(journal: Journal, stored: StoredJournal, settings: StepSettings, Rules: RulesClass, leave: () => void) {
    this.journal = journal
    this.settings = settings
    this.lingerMs = stored.lingerMs ?? 0
    this.#leave = leave
    this.#callLinger = new CallLinger(journal, stored)
    this.isReplaying = stored.steps.length > 0
    this.rules = new Rules(this, stored.steps)
    this.history = new History(stored, this.rules.expectsEveryStep)
    this.sequence = new Sequence(this.history, {
      onTick: () => this.#onTick(),
      onEmpty: () => {
        this.#onEmpty()
        if (this.parked.size > 0 && this.#staysOnWorker()) this.parked.waitForSteps()
      },
      graceMs: () => this.rules.graceMs,
      onOverdue: (missing, isBlocking) => this.#onOverdue(missing, isBlocking),
      onSkipped: (missing) => this.rules.onMissing(missing)
    })
    this.unsaved = new Unsaved(journal)
    this.parked = new Parked(journal, this.sequence)
    if (settings.signals) this.rules.noteFeature?.('signals')
  }

  get state(): RunnerState {
    return this.#state
  }

  /** A call whose outcome can be stored while code outside steps is running. */
  get callInFlight(): Call | undefined {
    return [...this.#active, ...this.parked.calls].find(
      (call) => !call.hasLostRace && (call.isAwaited || call.kind === 'run')
    )
  }

  /** Whether an earlier run has already executed the code that the handler is in. It is false in case of doubt. */
  get isRetracing(): boolean {
    if (this.hasRunStep || this.sequence.receivedOrder > this.history.lastOrder) return false
    return this.isReplaying || this.history.hasUncalled
  }

  /** The first call that waits for the end of the replay. */
  get waitingCall(): Call | undefined {
    return [...this.#postponed.keys()].find(({ stored }) => !stored)
  }

  get hasThrown(): boolean {
    return this.#handlerState === 'threw' || this.#handlerState === 'threw_replayed'
  }

  /** Whether the runner has halted without telling the handler, whose promises stay pending. */
  get #isAbandoned(): boolean {
    return this.#state.name === 'halted' && !this.rules.unwindsOnHalt
  }

  get #acceptsCalls(): boolean {
    return this.#state.name === 'running' && this.#handlerState === 'running'
  }

  noteAdvance(): void {
    this.hasAdvanced = true
  }

  /** Starts a call. `prepare` checks its arguments, and returns the function that executes it once it is numbered. */
  call(kind: StepKey['kind'], name: string, unwinds: boolean, prepare: (call: Call) => () => Promise<void>) {
    const call = new Call(kind, name, unwinds, this.#onAwaited)
    if (!this.#acceptsCalls) return this.#refuse(call)
    // Where every failure is final, no retry undoes the steps that have reacted to one.
    const { current, position, receivedOrder } = this.sequence
    call.place(this.rules.holdsFailures ? undefined : current, this.lastDelivered, position, receivedOrder)
    this.unsaved.noteDependent()
    if (kind !== 'run') this.rules.noteFeature?.(unwinds ? 'unwinding_wait' : 'wait')
    try {
      this.journal.throwIfEnded()
      const work = prepare(call)
      const start = () => this.work(call, work)
      const isNumbered = this.history.claim(call)
      if (call.stored?.optional) this.rules.checkOptional?.(call)
      if (isNumbered) start()
      else this.#unnumbered.set(call, AsyncResource.bind(start))
      // It has started once, so it depends on a repeated failure as it did on the first.
      if (call.stored?.optional) this.unsaved.save()?.catch((error: unknown) => this.halt(error))
    } catch (error) {
      this.#haltAt(call, error)
    }
    return call.promise
  }

  /** Delivers a call's outcome in its turn. `write` stores it, if it is not stored yet. */
  deliver(call: Call, outcome: Outcome, write?: Write, onTurn?: () => void): void {
    this.sequence.offer(call, () => {
      onTurn?.()
      call.enter('delivered')
      this.lastDelivered = call
      this.#active.delete(call)
      this.deliveredPositions.add(call.position)
      if ('error' in outcome && outcome.halts) return this.#haltAt(call, outcome.error)
      if (this.journal.replayEnd && this.sequence.receivedOrder > this.history.lastOrder)
        this.halt(this.journal.replayEnd)
      if (this.#isAbandoned) return
      if (write) this.unsaved.add(call, write)
      if (call.isSleepOrWait) this.lastWaitPosition = Math.max(this.lastWaitPosition, call.position)
      for (const error of 'value' in outcome ? (outcome.errors ?? []) : [outcome.error])
        this.callsByError.set(error, call)
      if ('value' in outcome) return call.resolve(outcome.value)
      this.failed.push(call)
      if (!call.isSleepOrWait && call.stored?.state === 'failed') this.#held.noteReceived(this.sequence.position)
      call.fail(outcome)
    })
  }

  /** Resolves if the call's sleep, wait or retry delay ends during this run. */
  park(call: Call): Promise<void> {
    return this.#pause(call, (resume) => this.parked.add(call, resume))
  }

  /** Resolves once nothing is left to replay. */
  postpone(call: Call): Promise<void> {
    return this.#pause(call, (resume) => this.#postponed.set(call, resume))
  }

  /** Resolves once no other step is running or retrying. */
  hold(call: Call): Promise<void> {
    return this.#pause(call, (resume) => this.#held.add(call, resume))
  }

  /** Resolves once the handler has asked for all that it must, or the runner has halted. Returns no promise if it has. */
  untilAllAsked(): Promise<void> | undefined {
    if (!this.rules.expectsEveryStep || !this.history.missingAfter(0)) return undefined
    this.sequence.schedule()
    return new Promise((resolve) => this.#onAllAsked.push(resolve))
  }

  /** Resolves once something awaits the call. */
  untilAwaited(call: Call): Promise<void> | undefined {
    return call.isAwaited ? undefined : this.#pause(call, (resume) => this.#dormant.set(call, resume))
  }

  /** Runs a step's function. It never settles if the step has lost a race, and the attempt has ended without it. */
  async invoke(call: Call, run: () => Promise<unknown>): Promise<unknown> {
    this.hasRunStep = true
    call.enter('running')
    // A step wait covers the parked calls while a step runs.
    if (this.parked.size > 0) this.sequence.schedule()
    const noteEnded = this.journal.noteRunning?.(call)
    try {
      return await this.journal.trace(call, run)
    } finally {
      noteEnded?.()
      call.enter('open')
      this.#endIdle()
      if (call.hasLostRace && !this.journal.isWritable) this.forget(call)
      if (!this.#active.has(call)) await new Promise(() => {})
      this.hasAdvanced = true
      this.hasEndedStep = true
    }
  }

  /** Leaves a step to the next run, and releases the job when the others are stored. */
  decline(call: Call, snooze?: unknown): void {
    this.journal.keepHold?.(snooze)
    void this.#pause(call, () => this.#declined.set(call, snooze))
  }

  /** Drops a call, whose promise stays pending. */
  forget(call: Call): void {
    this.#active.delete(call)
    this.#postponed.delete(call)
    this.#held.delete(call)
    this.parked.delete(call)
    this.sequence.remove(call)
  }

  /**
   * Drops a step whose try would start after the handler's end, and so possibly after its compensation. One that the
   * handler has just called for the first time counts as in flight. Returns whether it was dropped.
   */
  dropIfLate(call: Call, isRetry: boolean): boolean {
    if (this.#handlerState === 'running' || !(isRetry || this.#handlerState === 'threw_replayed')) return false
    if (this.rules.holdsFailures && this.hasThrown && !call.hasLostRace)
      this.journal.warn(`${call.label} was not tried again, because the handler had thrown`)
    this.#late.push(call)
    this.forget(call)
    return true
  }

  /** Fails the attempt, and returns `reason`. With `yieldsToStepError`, a call's error that the handler throws wins. */
  halt(reason: unknown, yieldsToStepError = false): unknown {
    if (this.#state.name !== 'running') return reason
    this.#state = { name: 'halted', reason, yieldsToStepError }
    this.journal.decide(reason)
    if (hasCode(reason, 'worker_stopped')) ignoreUnhandledSuspensions(reason)
    this.#endIdle()
    this.sequence.skipMissing()
    if (this.#isAbandoned) this.#abandon()
    return reason
  }

  /** Throws if no step's function may start. */
  throwIfHalted(): void {
    if (this.#state.name === 'halted') throw this.#state.reason
    this.journal.throwIfEnded()
  }

  /** Notes that the handler has ended, waits for the steps in flight, and returns the calls that are left open. */
  async drain(hasReturned: boolean, passedOn: Call[]): Promise<Call[]> {
    if (hasReturned) this.#handlerState = 'returned'
    else this.#handlerState = passedOn.some(({ failure }) => failure?.replayed) ? 'threw_replayed' : 'threw'
    this.#endIdle()
    const open = [...this.parked.clear(), ...this.#unnumbered.keys()]
    this.#unnumbered.clear()
    this.sequence.skipMissing()
    await new Promise<void>((resolve) => {
      this.#onDrained = resolve
    })
    const hasStepsLeft = [...this.#declined.keys()].some((call) => !call.hasLostRace)
    if (hasReturned && hasStepsLeft && this.#state.name === 'running') this.#suspend()
    if (hasReturned && this.#state.name === 'running' && this.rules.mustReplay) await this.#suspendForReplay()
    if (this.#active.size > 0) this.journal.abortAtEnd()
    this.#active.clear()
    open.push(...this.parked.clear(), ...this.#late, ...this.#held.calls)
    for (const call of open) if (call.unwinds) call.reject(handlerEnded())
    return open
  }

  /** Executes a numbered call. Any error halts the runner. */
  work(call: Call, work: () => Promise<void>): void {
    this.#activate(call)
    work().catch((error: unknown) => {
      this.forget(call)
      this.#haltAt(call, error)
    })
  }

  /** Ends the attempt of a handler that gets nothing more, once its steps in flight are stored. */
  #abandon(): void {
    this.#postponed.clear()
    this.#leave()
  }

  #haltAt(call: Call, error: unknown): void {
    this.halt(error)
    if (this.rules.unwindsOnHalt) call.reject(error)
  }

  #activate(call: Call): void {
    this.#active.add(call)
    this.#endIdle()
  }

  #pause(call: Call, keep: (resume: () => void) => void): Promise<void> {
    this.#active.delete(call)
    this.sequence.schedule()
    return new Promise((resolve) =>
      keep(() => {
        this.#activate(call)
        resolve()
      })
    )
  }

  #refuse(call: Call): Promise<unknown> {
    const state = this.#state
    if (this.#isAbandoned) return call.promise
    if (state.name === 'suspended') state.suspension.noteActivity(call.label)
    this.#refusedCalls += 1
    if (this.#refusedCalls > REFUSED_CALLS_MAX) this.#leave()
    else if (state.name === 'halted') call.reject(state.reason)
    else if (state.name === 'running' && this.rules.unwindsOnHalt) call.reject(handlerEnded())
    else if (state.name === 'running')
      this.journal.warn(`${call.label} did not start, because ${handlerEnded().message}`)
    else if (state.suspension.unwinds || call.unwinds) call.reject(state.suspension.reason)
    return call.promise
  }

  readonly #onAwaited = (call: Call): void => {
    try {
      this.rules.checkAwaited?.(call)
    } catch (error) {
      // The step that awaits it must end.
      return call.reject(this.halt(error))
    }
    const resume = this.#dormant.get(call)
    this.#dormant.delete(call)
    if (call.isRacing && !call.hasEnded) this.unsaved.noteDependent()
    if (resume && !this.#acceptsCalls) void this.#refuse(call)
    else if (resume) resume()
    else if (this.#active.has(call)) this.#endIdle()
    this.#awaitedAt = this.sequence.position
    if (this.parked.has(call) || this.#held.has(call)) this.sequence.schedule()
  }

  #onTick(): void {
    for (const [call, start] of this.#unnumbered) {
      if (!this.history.claim(call)) continue
      this.#unnumbered.delete(call)
      start()
    }
    if (this.#onAllAsked.length === 0 || this.history.missingAfter(0)) return
    for (const resume of this.#onAllAsked) resume()
    this.#onAllAsked = []
  }

  /** A handler that must ask for a step may be as slow as it likes, as long as nothing waits for that. */
  #onOverdue(missing: StoredStep, blocksOutcome: boolean): boolean {
    if (!this.rules.expectsEveryStep) return true
    const isWaitedFor = blocksOutcome || this.#postponed.size + this.#onAllAsked.length > 0 || this.#onlyWaits()
    try {
      this.journal.throwIfEnded()
      if (isWaitedFor) this.rules.onMissing(missing)
    } catch (error) {
      this.halt(error)
    }
    return false
  }

  /** Returns whether the handler awaits a call that is neither running nor ready. */
  #onlyWaits(): boolean {
    return [...this.parked.calls, ...this.#held.calls].some(({ isAwaited }) => isAwaited)
  }

  /** Returns whether the job keeps its worker for now. While a call is being stored, it may be suspended next. */
  #staysOnWorker(): boolean {
    if (!this.#acceptsCalls) return false
    if (this.#idle) return this.#idle.timer !== undefined
    return this.#active.values().every(({ state }) => state === 'running')
  }

  /** Lets a held failure go on, unless a step waits for its next try. Returns whether it has. */
  #release(held: Call | undefined): boolean {
    if (!held) return false
    const tried = [...this.#postponed.keys()].filter(({ stored }) => stored)
    const waiting = [...this.parked.calls, ...this.#declined.keys(), ...tried]
    if (waiting.some((call) => call.kind === 'run' && !call.hasLostRace)) return false
    // As in a replay, what the handler starts in reaction is postponed, so that the other failures come first.
    this.isReplaying = true
    this.#held.release(held)
    return true
  }

  #onEmpty(): void {
    if (this.journal.replayEnd) this.halt(this.journal.replayEnd)
    if (this.isReplaying && this.#acceptsCalls && this.#release(this.#held.overdue)) return
    this.isReplaying = false
    this.#callLinger.noteReplayed()
    if (this.rules.holdsFailures && this.#postponed.size > 0) this.unsaved.noteDependent()
    for (const [call, resume] of this.#postponed)
      if (this.#handlerState === 'running' || call.kind === 'run' || call.kind === 'call') resume()
    this.#postponed.clear()
    for (const call of this.#active) if (call.state !== 'running' || !call.hasLostRace) return
    if (this.#state.name === 'halted' && this.rules.unwindsOnHalt) {
      const open = [...this.parked.clear(), ...this.#declined.keys(), ...this.#unnumbered.keys()]
      for (const call of open) call.reject(this.#state.reason)
    }
    if (this.#handlerState !== 'running') return this.#onDrained?.()
    // Without a step wait, the worker would not learn in time that the call has ended.
    if (this.#idle?.isForCall && !this.parked.canWaitForSteps) this.#endIdle()
    if (this.#state.name !== 'running' || this.#release(this.#held.calls[0]) || this.#idle) return
    if (this.#declined.size > 0) return this.#beginIdle(0)
    if (this.#unnumbered.size === 0 && !this.#onlyWaits()) return
    const lingerMs = Math.max(this.lingerMs, this.#awaitedAt < this.sequence.position ? BRANCH_LINGER_MS : 0)
    const callMs = this.parked.canWaitForSteps ? this.#callLinger.durationMs(this.parked.calls) : 0
    if (callMs > lingerMs) return this.#beginIdle(callMs, true)
    this.#beginIdle(Math.min(lingerMs, this.journal.remainingMs * LINGER_SHARE_MAX))
  }

  #beginIdle(lingerMs: number, isForCall = false): void {
    const idle: Idle = { isForCall }
    const suspend = () => void this.#suspendIfStill(idle).catch((error: unknown) => this.halt(error))
    if (lingerMs > 0) idle.timer = setTimeout(suspend, lingerMs)
    else setImmediate(suspend)
    this.#idle = idle
  }

  #endIdle(): void {
    clearTimeout(this.#idle?.timer)
    this.#idle = undefined
  }

  async #suspendIfStill(idle: object): Promise<void> {
    // If a timeout is all that has happened, it stays unsaved, so that a manual retry waits again.
    if (this.#idle === idle && (this.hasAdvanced || this.unsaved.hasFailureOrLoser)) await this.unsaved.save()
    const mayHaveBusyBranch =
      this.hasAdvanced && (this.#awaitedAt < this.sequence.position || (await hasSiblings(this.parked.calls)))
    if (this.#idle !== idle) return
    if (!this.journal.skipTime)
      return this.#suspend(mayHaveBusyBranch ? RECHECK_MS : this.rules.signals?.recheckMs(this.parked.calls))
    const snooze = [...this.#declined.values()].find(Boolean)
    if (snooze) throw snooze as Error
    if (this.#declined.size > 0) return this.#suspend()
    this.journal.skipTime(numbersOf(this.parked.calls))
    await this.parked.poll()
  }

  async #suspendForReplay(): Promise<void> {
    await this.unsaved.save()
    const suspension = new Suspension(this.journal, this.lingerMs, false)
    suspension.close()
    this.#state = { name: 'suspended', suspension }
    this.journal.decide(suspension.reason, {})
    this.journal.noteReplay?.()
  }

  #suspend(resumeAfterMs?: number): void {
    const parked = this.parked.clear()
    const awaited = [...parked, ...this.#declined.keys()].filter(({ isAwaited }) => isAwaited)
    const unwound = awaited.filter((call) => call.unwinds || (call.kind === 'run' && this.rules.unwindsSteps))
    const unwinds = unwound.length > 0 || (this.#declined.size > 0 && this.rules.unwindsSteps)
    const suspension = new Suspension(this.journal, this.lingerMs, unwinds)
    const { reason } = suspension
    this.#state = { name: 'suspended', suspension }
    const snooze = [...this.#declined.values()].find(Boolean)
    const waitFor = numbersOf(parked.filter((call) => !call.hasLostRace))
    if (snooze) this.journal.decide(snooze)
    else if (this.#declined.size > 0) this.journal.decide(reason, {})
    else this.journal.decide(reason, { waitFor, resumeAfterMs })
    if (this.#declined.size > 0 && !snooze) {
      if (this.rules.mustReplay) this.journal.noteReplay?.()
      else this.journal.noteDeclined?.(reason)
    }
    if (this.#declined.size > 0) suspension.close()
    if (this.#declined.size > 0 && unwinds) ignoreUnhandledSuspensions()
    for (const call of [...unwound, ...parked.filter(({ unwinds }) => unwinds)]) call.reject(reason)
    // The attempt waits for the handler only if every call that it awaits has been rejected.
    const endsItself = suspension.unwinds && unwound.length === awaited.length && this.#unnumbered.size === 0
    if (!endsItself || this.#active.size > 0) this.journal.abort(reason)
    // A branch that awaits one of the remaining calls later is refused, as if it had made a new call.
    for (const call of [...parked, ...this.#active, ...this.#declined.keys()])
      if (!call.isAwaited) void this.untilAwaited(call)
    if (!endsItself) this.#leave()
  }
}

function handlerEnded(): MillpondError {
  return new MillpondError('invalid_state', 'the handler has ended; await every step, sleep and wait')
}
