/** One call of a step, sleep or wait, and its promise. */

import type { StepKey, StoredStep, Write } from './types.js'

/** A promise that knows its calls, as do those that `then` derives from it. `await` also calls `then` on a subclass. */
export class CallPromise<T> extends Promise<T> {
  #calls: readonly Call[] = []
  /** Whether its calls already count it as a consumer, so that its first `then` only continues that. */
  #isCounted = false

  static of(
    calls: readonly Call[],
    isCounted: boolean,
    executor: ConstructorParameters<typeof Promise<unknown>>[0]
  ): Promise<unknown> {
    const promise = new CallPromise(executor)
    // A handler that awaits its calls one by one never reaches those after the first that throws.
    promise.catch(() => {})
    promise.#calls = calls
    promise.#isCounted = isCounted
    return promise
  }

  static callsOf(value: unknown): readonly Call[] {
    return value instanceof CallPromise ? value.#calls : []
  }

  override then<A = T, B = never>(
    onValue?: ((value: T) => A | PromiseLike<A>) | null,
    onError?: ((reason: unknown) => B | PromiseLike<B>) | null
  ): Promise<A | B> {
    const derived = super.then(onValue, onError) as CallPromise<A | B>
    derived.#calls = this.#calls
    derived.#isCounted = true
    if (!this.#isCounted) for (const call of this.#calls) call.addConsumer()
    this.#isCounted = false
    return derived
  }
}

/** An error that a call has thrown into the handler. */
export interface Failure {
  error: unknown
  /** Whether a signal's validator threw it, so that a retry needs the same signal. */
  keepsSignal?: boolean
  /** Set if it comes from an earlier run. */
  replayed?: { hasClass: boolean; retryCount: number | undefined }
}

export class Call {
  readonly kind: StepKey['kind']
  readonly name: string
  /** Whether a suspension rejects it. */
  readonly unwinds: boolean
  readonly promise: Promise<unknown>
  /** 0 until it is numbered. */
  occurrence = 0
  /** `running` lasts while a step's function runs. */
  state: 'open' | 'running' | 'delivered' = 'open'
  /** The number of branches and races that await it. */
  consumers = 0
  isRacing = false
  stored: StoredStep | undefined
  failure: Failure | undefined
  /** The failed call to which this one is a reaction, directly or through others. */
  after: Call | undefined
  /** The number of outcomes that the handler had received when it made this call. */
  position = 0
  resolve!: (value: unknown) => void
  reject!: (reason: unknown) => void
  readonly #onAwaited: (call: Call) => void

  constructor(kind: StepKey['kind'], name: string, unwinds: boolean, onAwaited: (call: Call) => void) {
    this.kind = kind
    this.name = name
    this.unwinds = unwinds
    this.#onAwaited = onAwaited
    this.promise = CallPromise.of([this], false, (resolve, reject) => {
      this.resolve = resolve
      this.reject = reject
    })
  }

  get isAwaited(): boolean {
    return this.consumers > 0
  }

  /** Whether it has lost a `job.race`, and nothing else awaits it. */
  get hasLost(): boolean {
    return this.isRacing && !this.isAwaited
  }

  /** Its name in a message. */
  get label(): string {
    return `${this.kind === 'run' ? 'step' : this.kind} ${JSON.stringify(this.name)}`
  }

  write(fields: Omit<Write, keyof StepKey>): Write {
    return { kind: this.kind, name: this.name, occurrence: this.occurrence, ...fields }
  }

  addConsumer(): void {
    this.consumers += 1
    this.#onAwaited(this)
  }
}

export function numbersOf(calls: Iterable<Call>): number[] {
  return [...calls].flatMap(({ stored }) => stored?.number ?? [])
}
