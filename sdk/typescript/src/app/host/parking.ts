/**
 * Decides when an idle app is unloaded. Parking is one synchronous step, so new work either prevents it or starts a
 * new thread. The host keeps its port, its watches and the bundle, so the server still counts it as a consumer.
 */

import { UsageError } from '../command.js'

const UNIT_MS = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 }
const TERM = /(\d+(?:\.\d+)?)(ms|s|m|h|d) */g
const PARK_AFTER_MS = { min: 100, max: UNIT_MS.d }

/** Returns the milliseconds of a duration such as `1.5s` or `1h 30m`. */
export function parseParkAfter(text: string): number {
  let totalMs = 0
  for (const [, count, unit] of text.matchAll(TERM)) totalMs += Number(count) * UNIT_MS[unit as keyof typeof UNIT_MS]
  if (text.replace(TERM, '') === '' && totalMs >= PARK_AFTER_MS.min && totalMs <= PARK_AFTER_MS.max) return totalMs
  throw new UsageError(`--park-after is ${JSON.stringify(text)}, expected a duration from 100ms to 24h, such as 5m`)
}

export class Parking {
  readonly #afterMs: number
  readonly #retired: AbortSignal
  readonly #unload: () => void
  #isParked = false
  #holds = 0
  #timer: NodeJS.Timeout | undefined

  constructor(afterMs: number, retired: AbortSignal, unload: () => void) {
    this.#afterMs = afterMs
    this.#retired = retired
    this.#unload = unload
    retired.addEventListener('abort', () => clearTimeout(this.#timer))
  }

  get isParked(): boolean {
    return this.#isParked
  }

  /** Notes that a thread has started to load the app. */
  wake(loaded: Promise<void>): void {
    this.#isParked = false
    this.hold(loaded)
  }

  /** Keeps the app loaded until `work` has settled. The idle time starts when the last hold ends. */
  hold(work: Promise<unknown>): void {
    this.#holds += 1
    clearTimeout(this.#timer)
    const release = () => {
      this.#holds -= 1
      if (this.#holds > 0 || this.#isParked || this.#retired.aborted) return
      this.#timer = setTimeout(() => this.#park(), this.#afterMs)
    }
    work.then(release, release)
  }

  #park(): void {
    this.#isParked = true
    this.#unload()
    // Node can be built without the inspector. The threads' memory is returned either way.
    shrinkHeap().catch(() => {})
  }
}

/** Returns the main thread's unused heap to the system. An idle process allocates too little to cause a collection. */
async function shrinkHeap(): Promise<void> {
  // The session is within the process, and opens no port.
  const session = new (await import('node:inspector/promises')).Session()
  session.connect()
  // Disconnecting within the inspector's callback can deadlock.
  await session.post('HeapProfiler.collectGarbage').finally(() => setImmediate(() => session.disconnect()))
}
