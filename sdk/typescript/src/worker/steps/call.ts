/** One call of a step, a sleep, a wait or other jobs, and its promise. */

import type { StepKey, StoredStep, Write } from './types.js'

/** A callback that was passed to `then`. */
export type ThenCallback = (value: never) => unknown

/** The call or race behind a promise. Its consumers are the branches and races that await it. */
export interface Source {
  readonly hasEnded: boolean
  enterRace?(): void
  addConsumer(): void
  removeConsumer(): void
  noteThenCallback(callback: ThenCallback): void
}

/** A promise that knows its source, as do those that `then` derives from it. `await` also calls `then` on a subclass. */
export class CallPromise<T> extends Promise<T> {
  #source: Source | undefined
  /** Whether its source already counts this chain of promises as a consumer, so that its first `then` adds none. */
  #isCounted = false

  static of(
    source: Source,
    isCounted: boolean,
    executor: ConstructorParameters<typeof Promise<unknown>>[0]
  ): Promise<unknown> {
    const promise = new CallPromise(executor)
    // Prevents an unhandled rejection: a handler that awaits its calls in turn stops at the first that throws.
    promise.catch(() => {})
    promise.#source = source
    promise.#isCounted = isCounted
    return promise
  }

  static sourceOf(value: unknown): Source | undefined {
    return value instanceof CallPromise ? value.#source : undefined
  }

  override then<A = T, B = never>(
    onValue?: ((value: T) => A | PromiseLike<A>) | null,
    onError?: ((reason: unknown) => B | PromiseLike<B>) | null
  ): Promise<A | B> {
    const derived = super.then(onValue, onError) as CallPromise<A | B>
    derived.#source = this.#source
    derived.#isCounted = true
    if (onValue) this.#source?.noteThenCallback(onValue)
    if (!this.#isCounted) this.#source?.addConsumer()
    this.#isCounted = false
    return derived
  }
}

/** An error that a call has thrown into the handler. */
export interface Failure {
  error: unknown
  /** Whether a signal's validator threw it, so that a retry needs the same signal. */
  keepsSignal?: boolean
  /** Whether it ends the attempt even if the handler catches it. */
  halts?: boolean
  /** Whether its step has `circuitBreaker: false`. */
  skipsBreaker?: boolean
  /** Set if it comes from an earlier run. `hasClass` is false if one of its classes could not be restored. */
  replayed?: { hasClass: boolean; retryCount: number | undefined }
}

/** `errors` has the rejections among the results of a `job.callAll` with `settled`. */
export type Outcome = { value: unknown; errors?: unknown[] } | Failure

export class Call implements Source {
  readonly kind: StepKey['kind']
  readonly name: string
  /** Whether a suspension always rejects it, as for the deprecated `sleep` and `waitForSignal`. */
  readonly unwinds: boolean
  readonly promise: Promise<unknown>
  /** Its number among the calls of this kind and name, from 1. It is 0 until `History` has numbered it. */
  occurrence = 0
  /** `running` lasts while a step's function runs. */
  state: 'open' | 'running' | 'delivered' = 'open'
  readonly thenCallbacks: ThenCallback[] = []
  /** Whether it was passed to `job.race`. */
  isRacing = false
  stored: StoredStep | undefined
  failure: Failure | undefined
  /** The failed call that this one reacts to, as a step in `catch` does, also through successful calls. */
  after: Call | undefined
  /** The call whose outcome the handler had received last when it made this one. */
  previous: Call | undefined
  /** Whether the handler has made another call in reaction to this one's failure. */
  hasReaction = false
  /** The number of outcomes that the handler had received when it made this call. */
  position = 0
  /** The greatest order among them. A retry from one of those steps discards this call too. */
  startedAfter = 0
  resolve!: (value: unknown) => void
  reject!: (reason: unknown) => void
  #consumers = 0
  #onLost: (() => void) | undefined
  readonly #onAwaited: (call: Call) => void

  constructor(kind: StepKey['kind'], name: string, unwinds: boolean, onAwaited: (call: Call) => void) {
    this.kind = kind
    this.name = name
    this.unwinds = unwinds
    this.#onAwaited = onAwaited
    this.promise = CallPromise.of(this, false, (resolve, reject) => {
      this.resolve = resolve
      this.reject = reject
    })
  }

  get hasEnded(): boolean {
    return this.state === 'delivered'
  }

  get isAwaited(): boolean {
    return this.#consumers > 0
  }

  /** Whether it has lost a `job.race`, and nothing else awaits it. */
  get hasLostRace(): boolean {
    return this.isRacing && !this.isAwaited
  }

  /** Whether it has timed out or a child has failed. A manual retry waits again, unless a step has started since. */
  get isFailedWait(): boolean {
    return this.stored?.state === 'timed_out' || (this.kind === 'call' && this.stored?.state === 'failed')
  }

  get isSleepOrWait(): boolean {
    return this.kind === 'sleep' || this.kind === 'wait'
  }

  /** Its name in a message. */
  get label(): string {
    return labelOf(this)
  }

  /** Returns whether this call is `failed` or a reaction to it, also through further failures. */
  stemsFrom(failed: Call): boolean {
    return this === failed || (this.after?.stemsFrom(failed) ?? false)
  }

  /** Returns the calls that have led to this one, the earliest first. Those of a parallel branch are not among them. */
  path(): Call[] {
    const path: Call[] = []
    for (let call = this.previous; call; call = call.previous) path.push(call)
    return path.reverse()
  }

  write(fields: Omit<Write, keyof StepKey>): Write {
    const { kind, name, occurrence, startedAfter } = this
    // The stored start of an optional step is from before a manual retry.
    const isStored = fields.number !== undefined && !this.stored?.optional
    // The server assumes that a step with an order started after the one before.
    const isKnown = isStored || fields.order === startedAfter + 1
    return { kind, name, occurrence, started_after: isKnown ? undefined : startedAfter, ...fields }
  }

  /** Records where the handler made the call. `current` is the call whose outcome it was reacting to, if any. */
  place(current: Call | undefined, previous: Call | undefined, position: number, order: number): void {
    this.after = current?.failure ? current : current?.after
    if (this.after) this.after.hasReaction = true
    this.previous = previous
    this.position = position
    this.startedAfter = order
  }

  assignOccurrence(occurrence: number, stored: StoredStep | undefined): void {
    this.occurrence = occurrence
    this.stored = stored
  }

  noteStored(step: StoredStep | undefined): void {
    this.stored = step
  }

  enter(state: Call['state']): void {
    this.state = state
  }

  fail(failure: Failure): void {
    this.failure = failure
    this.reject(failure.error)
  }

  enterRace(): void {
    this.isRacing = true
  }

  whenLost(onLost: () => void): void {
    this.#onLost = onLost
  }

  addConsumer(): void {
    this.#consumers += 1
    this.#onAwaited(this)
  }

  removeConsumer(): void {
    if (this.hasEnded) return
    this.#consumers -= 1
    if (this.hasLostRace) this.#onLost?.()
  }

  noteThenCallback(callback: ThenCallback): void {
    this.thenCallbacks.push(callback)
  }
}

export function labelOf({ kind, name }: Pick<StepKey, 'kind' | 'name'>): string {
  return `${kind === 'run' ? 'step' : kind} ${JSON.stringify(name)}`
}

export function numbersOf(calls: Iterable<Call>): number[] {
  return [...calls].flatMap(({ stored }) => stored?.number ?? [])
}
