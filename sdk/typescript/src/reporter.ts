/**
 * Buffers the progress and log lines of one attempt, and sends them in numbered reports, one at a time. A report that
 * cannot be stored is given up, so that it never costs the job its attempt. Reports go on after the lease is lost,
 * because the server stores those of a handler that another client has aborted, until the job starts again.
 */

import { endOfTick, now, setTimer, sleep, until } from './clock.js'
import type { Connection } from './connection.js'
import { invalidField, isQueueGone, messageOf, MillpondError } from './errors.js'
import type { Holder, LeasedJob } from './lease.js'
import { jobQueuePath } from './paths.js'
import { isOutage, STOP_MARGIN_MS, TRY_TIMEOUT_MS } from './retry.js'
import { wellFormedJson } from './well-formed.js'

const INTERVAL_MS = 500
/**
 * How long a settlement waits for the last report, before and after a heartbeat has shown that the server is up. Unless
 * the heartbeat is delayed too, they fit into the grace that a lease has after its timeout.
 */
const FLUSH_MS = 3000
const LAST_TRY_MS = 1000
/** Half of the shared connections, so that reports cannot hold up heartbeats and settlements. */
const IN_FLIGHT_MAX = 32
/** The server's limits. It would drop whatever a larger buffer held. */
const PROGRESS_BYTES_MAX = 4096
const LINE_BYTES_MAX = 4096
const LOG_BYTES_MAX = 64 * 1024
const LOG_LINES_MAX = 1000

/** Sends the reports of one client. */
export class ReportChannel {
  readonly #connection: Connection
  readonly #waiting: (() => void)[] = []
  #free = IN_FLIGHT_MAX

  constructor(connection: Connection) {
    this.#connection = connection
  }

  /** Tries once, unless `closed` aborts before the report's turn. */
  async send(queue: string, body: object, closed: AbortSignal): Promise<void> {
    if (this.#free > 0) this.#free -= 1
    else await new Promise<void>((resolve) => this.#waiting.push(resolve))
    try {
      if (closed.aborted) return
      const path = `${jobQueuePath(queue)}:report`
      const request = { body, deadline: now() + TRY_TIMEOUT_MS, retry: false, untraced: true }
      await this.#connection.request('POST', path, request)
    } finally {
      const next = this.#waiting.shift()
      if (next) next()
      else this.#free += 1
    }
  }
}

export class Reporter {
  readonly #holder: Holder
  readonly #job: LeasedJob
  /** Aborts when the buffer no longer waits for the interval. */
  #flushing = new AbortController()
  readonly #closed = new AbortController()
  /** JSON text, so that later changes to the handler's object are not sent. */
  #progress: string | undefined
  #lines: string[] = []
  #bytes = 0
  #droppedCount = 0
  #number = 0
  #sending: Promise<void> | undefined
  /** Why the current report is being repeated. */
  #outage: MillpondError | undefined
  #endFlush: (() => void) | undefined
  #warned = false

  constructor(holder: Holder, job: LeasedJob) {
    this.#holder = holder
    this.#job = job
  }

  progress(value: unknown): void {
    try {
      const json = wellFormedJson(JSON.stringify(value) ?? 'null')
      if (json === 'null' || Buffer.byteLength(json) > PROGRESS_BYTES_MAX)
        throw invalidField('progress', value, `JSON other than null, up to ${PROGRESS_BYTES_MAX} bytes`)
      this.#progress = json
    } catch (error) {
      return this.#warn(error)
    }
    this.#sending ??= this.#run()
  }

  log(line: string): void {
    if (typeof line !== 'string') return this.#warn(invalidField('line', line, 'a string'))
    const text = truncated(line)
    this.#lines.push(text)
    this.#bytes += Buffer.byteLength(text)
    while (this.#lines.length > LOG_LINES_MAX || this.#bytes > LOG_BYTES_MAX) {
      this.#bytes -= Buffer.byteLength(this.#lines.shift() as string)
      this.#droppedCount += 1
    }
    this.#sending ??= this.#run()
  }

  /** Sends the buffer without waiting for the interval, and stays open. It never rejects. */
  async sendNow(): Promise<void> {
    if (!this.#sending) return
    this.#flushing.abort()
    await until(now() + FLUSH_MS, this.#sending)
    if (!this.#endFlush && !this.#closed.signal.aborted) this.#flushing = new AbortController()
  }

  /** Sends the rest of the buffer and closes. `heartbeat` lasts as long as an outage. It never rejects. */
  async flush(heartbeat: () => Promise<unknown>): Promise<void> {
    this.#flushing.abort()
    const ended = Promise.race([this.#sending, new Promise<void>((resolve) => (this.#endFlush = resolve))])
    if (!(await until(now() + FLUSH_MS, ended))) {
      // While a heartbeat cannot be stored, neither could the settlement, so waiting does not delay it.
      const checkedAt = now()
      await Promise.race([ended, heartbeat().catch(() => {})])
      // A server that is recovering is slow.
      await until(now() + LAST_TRY_MS + Math.min(now() - checkedAt, TRY_TIMEOUT_MS), ended)
    }
    if (this.#sending) this.#warn(this.#outage ?? new Error('the server did not respond in time'))
    this.close()
  }

  /** Ends the flush in time for a stopping worker to settle the job. */
  hurry(): void {
    setTimer(now() + STOP_MARGIN_MS / 2, () => this.#endFlush?.()).unref()
  }

  close(): void {
    this.#flushing.abort()
    this.#closed.abort()
  }

  async #run(): Promise<void> {
    await endOfTick()
    while (!this.#closed.signal.aborted && (this.#progress !== undefined || this.#lines.length > 0)) {
      await this.#sendBuffer()
      await sleep(INTERVAL_MS, this.#flushing.signal)
    }
    this.#sending = undefined
  }

  async #sendBuffer(): Promise<void> {
    const { session, queue } = this.#holder
    const body = {
      id: this.#job.id,
      lease_generation: this.#job.leaseGeneration,
      number: ++this.#number,
      progress: this.#progress && (JSON.parse(this.#progress) as unknown),
      logs: this.#lines,
      dropped_count: this.#droppedCount
    }
    this.#progress = undefined
    this.#lines = []
    this.#bytes = this.#droppedCount = 0
    for (;;) {
      try {
        await session.reports.send(queue, body, this.#closed.signal)
        break
      } catch (error) {
        if (isQueueGone(error)) return this.close()
        if (!isOutage(error)) {
          this.#droppedCount += body.dropped_count + body.logs.length
          this.#warn(error)
          break
        }
        this.#outage = error
        await sleep(INTERVAL_MS, this.#closed.signal)
      }
    }
    this.#outage = undefined
  }

  /** Warns once per attempt, because a handler may report in a loop. */
  #warn(cause: unknown): void {
    if (this.#warned || this.#closed.signal.aborted) return
    this.#warned = true
    const message = `dropped progress or logs of job ${this.#job.id}: ${messageOf(cause)}`
    this.#holder.report(new MillpondError('report_dropped', message, { value: this.#job.id, cause }))
  }
}

/** Returns a copy without lone surrogates, which does not keep a long line in memory as a slice would. */
function truncated(line: string): string {
  const bytes = Buffer.byteLength(line)
  if (bytes <= LINE_BYTES_MAX) return Buffer.from(line).toString()
  const note = `… (truncated from ${bytes} bytes)`
  const kept = Buffer.alloc(LINE_BYTES_MAX - Buffer.byteLength(note))
  return kept.toString('utf8', 0, kept.write(line)) + note
}
