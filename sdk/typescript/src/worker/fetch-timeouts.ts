/**
 * How long a fetch waits for its response. A lost response must be noticed, and the fetch abandoned, before the leases
 * in it expire, or its jobs use an attempt without running.
 */

import { TRY_TIMEOUT_MS } from '../http/retry.js'
import type { FetchedJob, JobFetchInput } from '../wire/generated.js'

const QUEUES_MAX = 10_000
/** The server's shortest heartbeat. */
const LEASE_MIN_MS = 1000
/** A fetch may take this many times as long as the previous one, so that a slow server is not sent each one twice. */
const LATENCY_FACTOR = 3

export class FetchTimeouts {
  /** The shortest lease seen on each queue, and how long its last fetch took. */
  readonly #queues = new Map<string, { leaseMs: number; latencyMs: number }>()

  /** Returns the timeout of a fetch's first try. */
  of(queue: string): number {
    const seen = this.#queues.get(queue)
    if (!seen) return TRY_TIMEOUT_MS
    return Math.min(Math.max(seen.leaseMs / 2, seen.latencyMs * LATENCY_FACTOR), TRY_TIMEOUT_MS)
  }

  /** Returns the shortest lease to expect from a queue. */
  leaseMs(queue: string): number {
    return this.#queues.get(queue)?.leaseMs ?? LEASE_MIN_MS
  }

  knows(queue: string): boolean {
    return this.#queues.has(queue)
  }

  /** Records the leases that `request` gets for jobs with these options. */
  noteLeases(
    queue: string,
    jobs: readonly Pick<FetchedJob, 'expire_in' | 'heartbeat'>[],
    request: JobFetchInput
  ): void {
    if (jobs.length === 0) return
    let seen = this.#queues.get(queue)
    if (!seen) {
      if (this.#queues.size >= QUEUES_MAX) this.#queues.delete(this.#queues.keys().next().value as string)
      this.#queues.set(queue, (seen = { leaseMs: Infinity, latencyMs: 0 }))
    }
    const grace = parseFloat(request.grace ?? '0')
    for (const { expire_in, heartbeat } of jobs) {
      const seconds = Math.min(parseFloat(expire_in) + grace, heartbeat ? parseFloat(heartbeat) : Infinity)
      if (seconds * 1000 < seen.leaseMs) seen.leaseMs = seconds * 1000
    }
  }

  noteLatency(queue: string, latencyMs: number): void {
    const seen = this.#queues.get(queue)
    if (seen) seen.latencyMs = latencyMs
  }

  /** Doubles the timeout after a fetch that reached it, so that later calls get through a slow link too. */
  noteFailure(queue: string, elapsedMs: number): void {
    const timeoutMs = this.of(queue)
    if (elapsedMs >= timeoutMs) this.noteLatency(queue, (2 * timeoutMs) / LATENCY_FACTOR)
  }
}
