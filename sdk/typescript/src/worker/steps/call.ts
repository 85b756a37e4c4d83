/** One call of a step, a sleep, a wait or other jobs, and its promise. */

import type { StepKey, StoredStep, Write } from './types.js'

/** A callback that was passed to `then`. */
export type Reaction = (value: never) => unknown

/** A call or a race. Its consumers are the branches and races that await it. */
export interface Source {
  isRacing: boolean
  readonly hasEnded: boolean
  addConsumer(): void
  removeConsumer(): void
  noteReaction(reaction: Reaction): void
}

/** A promise that knows its source, as do those that `then` derives from it. `await` also calls `then` on a subclass. */
export class CallPromise<T> extends Promise<T> {
  #source: Source | undefined
  /** Whether its source already counts it as a consumer, so that its first `then` only continues that. */
  #isCounted = false

  static of(
    source: Source,
    isCounted: boolean,
    executor: ConstructorParameters<typeof Promise<unknown>>[0]
  ): Promise<unknown> {
    const promise = new CallPromise(executor)
    // A handler that awaits its calls one by one never reaches those after the first that throws.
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
    if (onValue) this.#source?.noteReaction(onValue)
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
  /** Set if it comes from an earlier run. */
  replayed?: { hasClass: boolean; retryCount: number | undefined }
}

export class Call implements Source {
  readonly kind: StepKey['kind']
  readonly name: string
  /** Whether a suspension rejects it. */
  readonly unwinds: boolean
  readonly promise: Promise<unknown>
  /** 0 until it is numbered. */
  occurrence = 0
  /** `running` lasts while a step's function runs. */
  state: 'open' | 'running' | 'delivered' = 'open'
  readonly reactions: Reaction[] = []
  onLost: (() => void) | undefined
  isRacing = false
  /** Whether it is a step with `circuitBreaker: false`. */
  skipsBreaker = false
  stored: StoredStep | undefined
  failure: Failure | undefined
  /** The failed call to which this one is a reaction, directly or through others. */
  after: Call | undefined
  /** The call whose outcome the handler had received last when it made this one. */
  previous: Call | undefined
  /** Whether it is the `after` of another. */
  hasReaction = false
  /** The number of outcomes that the handler had received when it made this call. */
  position = 0
  resolve!: (value: unknown) => void
  reject!: (reason: unknown) => void
  #consumers = 0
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
  get hasLost(): boolean {
    return this.isRacing && !this.isAwaited
  }

  /** Whether it has timed out or a child has failed. A manual retry repeats that, unless a step has started since. */
  get hasWaitedInVain(): boolean {
    return this.stored?.state === 'timed_out' || (this.kind === 'call' && this.stored?.state === 'failed')
  }

  get isSleepOrWait(): boolean {
    return this.kind === 'sleep' || this.kind === 'wait'
  }

  /** Its name in a message. */
  get label(): string {
    return `${this.kind === 'run' ? 'step' : this.kind} ${JSON.stringify(this.name)}`
  }

  /** Returns whether it is that call or a reaction to it, also through further failures. */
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
    return { kind: this.kind, name: this.name, occurrence: this.occurrence, ...fields }
  }

  addConsumer(): void {
    this.#consumers += 1
    this.#onAwaited(this)
  }

  removeConsumer(): void {
    if (this.hasEnded) return
    this.#consumers -= 1
    if (this.hasLost) this.onLost?.()
  }

  noteReaction(reaction: Reaction): void {
    this.reactions.push(reaction)
  }
}

export function numbersOf(calls: Iterable<Call>): number[] {
  return [...calls].flatMap(({ stored }) => stored?.number ?? [])
}
