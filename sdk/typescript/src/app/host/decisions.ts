/**
 * The ack and retry calls of one batch, with workerd's precedence. They are stored in shared memory, so the main
 * thread can read them after it has ended a thread that hangs.
 */

import type { Settlement } from '../api.js'

const UNDECIDED = 0
const ACK = -1
/** A retry without a delay. A retry after N seconds is stored as N + 1. */
const RETRY = -2

/** The slots: whether the thread has started the batch, the decision for the batch, and one for each message. */
const STARTED = 0
const BATCH = 1
const MESSAGES = 2

export class Decisions {
  readonly memory: SharedArrayBuffer
  readonly #slots: Int32Array
  #closed = false

  static forMessages(count: number): Decisions {
    return new Decisions(new SharedArrayBuffer((MESSAGES + count) * Int32Array.BYTES_PER_ELEMENT))
  }

  constructor(memory: SharedArrayBuffer) {
    this.memory = memory
    this.#slots = new Int32Array(memory)
  }

  get started(): boolean {
    return this.#get(STARTED) !== 0
  }

  start(): void {
    this.#set(STARTED, 1)
  }

  /** Ignores all later calls. */
  close(): void {
    this.#closed = true
  }

  ack(index: number): void {
    if (this.#get(MESSAGES + index) === UNDECIDED && this.#get(BATCH) === UNDECIDED) this.#set(MESSAGES + index, ACK)
  }

  retry(index: number, delaySeconds?: number): void {
    if (this.#get(MESSAGES + index) === ACK || this.#get(BATCH) === ACK) return
    this.#set(MESSAGES + index, delaySeconds === undefined ? RETRY : delaySeconds + 1)
  }

  ackAll(): void {
    if (this.#get(BATCH) === UNDECIDED) this.#set(BATCH, ACK)
  }

  retryAll(delaySeconds?: number): void {
    if (this.#get(BATCH) === ACK) return
    if (delaySeconds !== undefined) this.#set(BATCH, delaySeconds + 1)
    else if (this.#get(BATCH) === UNDECIDED) this.#set(BATCH, RETRY)
  }

  /** Returns the decided messages. The batch's outcome decides the others. */
  lists(messages: readonly { id: string }[]): Required<Pick<Settlement, 'acks' | 'retries'>> {
    const batch = this.#get(BATCH)
    const acks: string[] = []
    const retries: { id: string; delay?: string }[] = []
    for (const [index, { id }] of messages.entries()) {
      const own = this.#get(MESSAGES + index)
      const decision = own === UNDECIDED || (own === RETRY && batch > 0) ? batch : own
      if (decision === ACK) acks.push(id)
      else if (decision === RETRY) retries.push({ id })
      else if (decision !== UNDECIDED) retries.push({ id, delay: `${decision - 1}s` })
    }
    return { acks, retries }
  }

  #get(slot: number): number {
    return Atomics.load(this.#slots, slot)
  }

  #set(slot: number, value: number): void {
    if (!this.#closed) Atomics.store(this.#slots, slot, value)
  }
}
