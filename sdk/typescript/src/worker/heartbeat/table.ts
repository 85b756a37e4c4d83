/**
 * The leases that the heartbeat thread covers, in shared memory. A change sends no message and does not wake the
 * thread, yet the thread sees it even if the event loop never runs again.
 */

/** The queue name of pages that hold fetches in flight. Their text is the worker's ID and the fetch's number. */
export const FETCHES = ''

/**
 * The 32-bit words of a slot. `SERIAL` identifies the lease, and is 0 while the slot is free. The thread negates it
 * before it abandons a fetch.
 */
export const SERIAL = 0
export const HEARTBEAT_MS = 1
export const TEXT_LENGTH = 2
/** The job's UUID, a space and the lease generation, which has at most 20 digits. */
export const TEXT = 3
export const SLOT_WORDS = 18
const TEXT_BYTES_MAX = (SLOT_WORDS - TEXT) * 4
const PAGE_SLOTS = 128
const SERIAL_MAX = 2 ** 31 - 1

/** Slots for the leases of one queue. */
export interface Page {
  queue: string
  words: Int32Array
}

interface Slot {
  words: Int32Array
  bytes: Buffer
  /** The index of its first word. */
  start: number
}

export class LeaseTable {
  readonly pages: Page[] = []
  /** One word: the number of leases. */
  readonly size = new Int32Array(new SharedArrayBuffer(4))
  readonly #free = new Map<string, Slot[]>()
  readonly #onPage: (page: Page) => void
  #serial = 0

  constructor(onPage: (page: Page) => void) {
    this.#onPage = onPage
  }

  /** Adds a lease, and returns a function that removes it and returns whether the thread has abandoned it. */
  add(queue: string, id: string, generation: string, heartbeatMs: number): () => boolean {
    let free = this.#free.get(queue)
    if (!free) this.#free.set(queue, (free = []))
    if (free.length === 0) this.#grow(queue, free)
    const slot = free.pop() as Slot
    const { words, bytes, start } = slot
    const serial = (this.#serial % SERIAL_MAX) + 1
    this.#serial = serial
    words[start + HEARTBEAT_MS] = heartbeatMs
    words[start + TEXT_LENGTH] = bytes.write(`${id} ${generation}`, (start + TEXT) * 4, TEXT_BYTES_MAX, 'latin1')
    // Written last. The thread reads it before and after the rest, and so never mixes two leases.
    Atomics.store(words, start + SERIAL, serial)
    Atomics.add(this.size, 0, 1)
    let isAbandoned: boolean | undefined
    return () => {
      if (isAbandoned !== undefined) return isAbandoned
      isAbandoned = Atomics.exchange(words, start + SERIAL, 0) !== serial
      Atomics.sub(this.size, 0, 1)
      free.push(slot)
      return isAbandoned
    }
  }

  #grow(queue: string, free: Slot[]): void {
    const memory = new SharedArrayBuffer(PAGE_SLOTS * SLOT_WORDS * 4)
    const [words, bytes] = [new Int32Array(memory), Buffer.from(memory)]
    for (let start = 0; start < words.length; start += SLOT_WORDS) free.push({ words, bytes, start })
    this.pages.push({ queue, words })
    this.#onPage({ queue, words })
  }
}
