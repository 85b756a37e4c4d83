/**
 * Buffers the progress, log lines and chunks of one attempt, and sends them in numbered reports, in turn. The last one goes
 * with the settlement. A report that cannot be stored is given up, so that it never costs the job its attempt. Reports go
 * on after the lease is lost, because the server stores those of a handler that another client has aborted, until the job
 * starts again.
 */

import { clearTimeout, endOfTick, now, setTimer, until } from '../base/clock.js'
import { invalidField, isQueueGone, messageOf, MillpondError, unsupported } from '../base/errors.js'
import { wellFormedJson } from '../base/well-formed.js'
import { reachesServer } from '../http/connection.js'
import { isOutage, isProxyPage, persist, STOP_MARGIN_MS, TRY_TIMEOUT_MS } from '../http/retry.js'
import { isUnknownField } from '../http/server.js'
import { PROGRESS_BYTES_MAX } from '../wire/request-limits.js'
import { BYTES_IN_CHUNK, ChunkBuffer, type Chunk, type Origin, type StepSource } from './chunks.js'
import type { Owner } from './owner.js'
import { RunningSteps, type SlowStep } from './running-steps.js'
import type { LeasedJob } from './settlement.js'
import { SurrogateJoiner, type StepName } from './surrogates.js'

const INTERVAL_MS = 500
const CHUNK_INTERVAL_MS = 50
/**
 * How long a settlement waits for the last report, before and after a heartbeat has shown that the server is up. Unless
 * the heartbeat is delayed too, they fit into the grace that a lease has after its timeout.
 */
const FLUSH_MS = 3000
const LAST_TRY_MS = 1000
/** The most such waits for one report, while a backlog of reports is being stored. */
const WAITS_MAX = 8
/** How often a report may fail while heartbeats pass, as on a full disk, if the handler waits for its chunks. */
const LONE_FAILURES_MAX = 8
/** The server's limits. It would drop whatever a larger buffer held. */
const LINE_BYTES_MAX = 4096
const LOG_BYTES_MAX = 64 * 1024
const LOG_LINES_MAX = 1000
/** A longer log gets its own request, which can be given up if it delays the settlement. */
const CARRIED_LOG_BYTES_MAX = 8 * 1024
const WARNINGS_MAX = 5
const WARNING_BYTES_MAX = 500
const STREAM_FULL = 'its stream is full'
const NEWER_FIELDS = ['chunks', 'discard', 'warnings', 'running_steps']

export interface Report {
  number: number
  progress: unknown
  logs: string[] | undefined
  dropped_count: number | undefined
  chunks: Chunk[] | undefined
  warnings: string[] | undefined
}

export class Reporter {
  readonly #owner: Owner
  readonly #job: LeasedJob
  /** Lasts as long as an outage. */
  readonly #heartbeat: () => Promise<unknown>
  /** The earliest time at which the lease's grace can begin. */
  readonly #expiresAt: number
  /** `reserved`: the buffer is kept for the settlement. */
  #state: 'open' | 'reserved' | 'closed' = 'open'
  /** The callers that wait for the buffer, which then does not wait for the interval. */
  #waiters = 0
  /** JSON text, so that later changes to the handler's object are not sent. */
  #progress: string | undefined
  #lines: string[] = []
  #warnings: string[] = []
  #bytes = 0
  #droppedCount = 0
  #chunks: ChunkBuffer | undefined
  #joiner: SurrogateJoiner | undefined
  /** They are added to a report as it is sent, so a settlement neither carries them nor waits for them. */
  readonly #steps = new RunningSteps()
  #number = 0
  /** The report that has left the buffer, until it is stored or given up. */
  #current: Report | undefined
  #sending: Promise<void> | undefined
  #endPause: (() => void) | undefined
  #endsPauseOnChunk = false
  /** Why the current report is being repeated. */
  #outage: MillpondError | undefined
  #endFlush: (() => void) | undefined
  #isOutOfTime = false
  #warned: Set<string> | undefined

  constructor(owner: Owner, job: LeasedJob, fetchedAt: number, heartbeat: () => Promise<unknown>) {
    this.#heartbeat = () => heartbeat().catch(() => {})
    this.#owner = owner
    this.#job = job
    this.#expiresAt = fetchedAt + job.expireInMs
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

  /** Buffers a warning that the job keeps beside its log. It is sent with the next line. */
  flag(text: string): void {
    if (this.#warnings.length < WARNINGS_MAX) this.#warnings.push(truncated(text, WARNING_BYTES_MAX))
  }

  /** Adds a slow step to the job's running steps, or removes it. */
  noteStep(step: SlowStep, isRunning: boolean): void {
    this.#steps.set(step, isRunning)
    if (this.#areStepsDue()) this.#sending ??= this.#run()
  }

  /** Buffers a chunk, or a gap if it has no `chunkJson`. */
  emit(value: unknown, json: string | undefined, origin: Origin): void {
    this.#joiner ??= new SurrogateJoiner(this.#addChunk.bind(this))
    if (json !== undefined) return this.#joiner.write(value, json, origin)
    this.#warn(new TypeError(BYTES_IN_CHUNK), 'chunks with bytes')
    this.#addChunk(undefined, origin)
  }

  /** Removes the chunks of a step's try from the stream. */
  discard(step: StepSource): void {
    this.#joiner?.endStep(step)
    if (this.#state === 'closed' || !this.#chunks) return
    if (!this.#owner.session.connection.server.supports('discard')) return this.#warnOfLackingDiscards()
    this.#chunks.discard(step)
    this.#sendSoon()
  }

  #addChunk(json: string | undefined, origin: Origin): void {
    if (this.#state === 'closed') return
    this.#chunks ??= new ChunkBuffer()
    // A full buffer holds more than a stream does, so the server is about to end the stream.
    if (!this.#chunks.add(json, origin)) this.#warn(new Error(STREAM_FULL), 'chunks')
    this.#sendSoon()
  }

  #sendSoon(): void {
    if (this.#endsPauseOnChunk) this.#endPause?.()
    this.#sending ??= this.#run()
  }

  /** Sends the chunks so far, through an outage. It never rejects, and returns no promise if there are none. */
  sendChunks(endedStep?: StepName): Promise<void> | undefined {
    if (endedStep) this.#joiner?.endStep(endedStep)
    else this.#joiner?.end()
    const drained = this.#chunks?.drained()
    if (drained && !this.#outage) this.#endPause?.()
    return drained
  }

  /** Sends the buffer without waiting for the interval, and stays open. It never rejects. */
  async sendNow(): Promise<void> {
    const drained = this.sendChunks()
    if (drained) await until(this.#expiresAt, drained)
    if (!this.#sending) return
    this.#waiters += 1
    this.#endPause?.()
    await until(now() + FLUSH_MS, this.#sending)
    this.#waiters -= 1
  }

  /** Sends the rest of the buffer and closes. It never rejects. */
  async flush(): Promise<void> {
    this.#dropSteps()
    this.#joiner?.end()
    if (this.#hasUnsent()) {
      this.#state = 'open'
      this.#sending ??= this.#run()
      await this.#finishSending()
    }
    this.close()
  }

  /**
   * Like `flush`, but first tries to send the last report with `settle`. Returns that call's result, or undefined if
   * the job has yet to be settled. A report keeps its number, so the server ignores the repeat after a lost response.
   */
  async flushWith<T>(settle: (report: Report) => Promise<T>): Promise<T | undefined> {
    const { server } = this.#owner.session.connection
    this.#dropSteps()
    this.#joiner?.end()
    if (this.#chunks?.fitsSettlement === false) await this.#finishSending()
    this.#chunks?.retryGap()
    const bytes = (this.#current?.logs ?? []).reduce((sum, line) => sum + Buffer.byteLength(line), this.#bytes)
    if (this.#hasUnsent() && bytes <= CARRIED_LOG_BYTES_MAX && server.supports('report')) {
      this.#state = 'reserved'
      // The server would ignore a report that the last one had overtaken.
      if (this.#hasBuffered()) this.#absorbProgress()
      if (this.#current && this.#hasBuffered()) await this.#finishSending()
      try {
        const result = this.#hasUnsent() ? await settle((this.#current ??= this.#takeBuffer())) : undefined
        this.close()
        return result
      } catch (error) {
        server.noteRefusal('report', error)
      }
    }
    await this.flush()
    return undefined
  }

  /** Ends the flush in time for a stopping worker to settle the job. */
  hurry(): void {
    setTimer(now() + STOP_MARGIN_MS / 2, () => {
      this.#isOutOfTime = true
      this.#endFlush?.()
    }).unref()
  }

  close(): void {
    this.#state = 'closed'
    this.#chunks?.close()
    this.#endPause?.()
  }

  #hasUnsent(): boolean {
    return this.#state !== 'closed' && (this.#current !== undefined || this.#hasBuffered())
  }

  #hasBuffered(): boolean {
    return this.#progress !== undefined || this.#lines.length > 0 || this.#chunks?.hasUntaken === true
  }

  #areStepsDue(): boolean {
    return this.#steps.isDue && this.#owner.session.connection.server.supports('running_steps')
  }

  /** Gives up the report of running steps, because the server shows them only while the lease lasts. */
  #dropSteps(): void {
    this.#steps.isDue = false
    if (this.#current && hasOnlySteps(this.#current)) this.#current = undefined
  }

  /** Moves the current report into the buffer if it has only progress, which is safe to send twice. */
  #absorbProgress(): void {
    const report = this.#current
    if (!report || report.logs || report.dropped_count || report.chunks) return
    this.#progress ??= JSON.stringify(report.progress)
    this.#current = undefined
  }

  /** Waits until `#run` has ended, and gives up the current report if that takes too long. */
  async #finishSending(): Promise<void> {
    const releaseSlot = this.#owner.loop?.keepSlot()
    this.#waiters += 1
    this.#endPause?.()
    const ended = Promise.race([this.#sending, new Promise<void>((resolve) => (this.#endFlush = resolve))])
    if (!this.#isOutOfTime) await this.#waitFor(ended)
    this.#waiters -= 1
    releaseSlot?.()
    if (!this.#sending) return
    this.#warn(this.#outage ?? new Error('the server did not respond in time'))
    this.#progress ??= JSON.stringify(this.#current?.progress)
    this.#chunks?.dropBacklog()
    this.#current = undefined
  }

  /** Waits for `ended` for a limited time, which an outage or a backlog of reports extends. */
  async #waitFor(ended: Promise<void>): Promise<void> {
    for (let waits = 0; waits < WAITS_MAX; waits++) {
      const begunAt = now()
      const number = this.#number
      if (await until(begunAt + FLUSH_MS, ended)) return
      // While a heartbeat cannot be stored, neither could the settlement, so waiting does not delay it.
      const checkedAt = now()
      await Promise.race([ended, this.#heartbeat()])
      // A server that is recovering is slow.
      if (await until(now() + LAST_TRY_MS + Math.min(now() - checkedAt, TRY_TIMEOUT_MS), ended)) return
      const hasAdvanced = this.#owner.session.reports.advancedAt >= begunAt || (this.#chunks && this.#number > number)
      if (!hasAdvanced || now() + FLUSH_MS >= this.#expiresAt) return
    }
  }

  async #run(): Promise<void> {
    await endOfTick()
    while (this.#state === 'open' && (this.#hasUnsent() || this.#areStepsDue())) {
      await this.#sendNext()
      if (this.#waiters === 0 && this.#chunks?.isUrgent === false) await this.#pause(CHUNK_INTERVAL_MS)
      if (this.#waiters > 0 || this.#chunks?.hasUntaken) continue
      this.#endsPauseOnChunk = true
      await this.#pause()
      this.#endsPauseOnChunk = false
    }
    this.#sending = undefined
  }

  /** Waits for the interval. It uses no `AbortSignal`, which costs more than a short job. */
  async #pause(intervalMs = INTERVAL_MS): Promise<void> {
    if (this.#state === 'closed') return
    let timer: NodeJS.Timeout | undefined
    await new Promise<void>((resolve) => (timer = setTimer(now() + intervalMs, (this.#endPause = resolve))))
    clearTimeout(timer)
  }

  #takeBuffer(): Report {
    const { server } = this.#owner.session.connection
    const report = {
      number: ++this.#number,
      progress: this.#progress && (JSON.parse(this.#progress) as unknown),
      logs: this.#lines.length > 0 ? this.#lines : undefined,
      dropped_count: this.#droppedCount || undefined,
      chunks: this.#chunks?.take(server.supports('discard')),
      warnings: this.#warnings.length > 0 && server.supports('warnings') ? this.#warnings : undefined
    }
    this.#warnings = []
    this.#progress = undefined
    this.#lines = []
    this.#bytes = 0
    this.#droppedCount = 0
    return report
  }

  /** Returns a report that was not stored to the buffer, so that the next one has both. */
  #putBack({ progress, logs = [], dropped_count = 0, warnings = [] }: Report): void {
    this.#warnings = [...warnings, ...this.#warnings].slice(0, WARNINGS_MAX)
    this.#progress ??= JSON.stringify(progress)
    this.#chunks?.putBack()
    this.#lines.unshift(...logs)
    this.#droppedCount += dropped_count + this.#lines.splice(0, this.#lines.length - LOG_LINES_MAX).length
    this.#bytes = this.#lines.reduce((sum, line) => sum + Buffer.byteLength(line), 0)
  }

  /** Sends one report, and repeats it through an outage. */
  async #sendNext(): Promise<void> {
    const { session, queue } = this.#owner
    let report = this.#current
    let hasSteps = false
    const takeBody = () => {
      // Until its turn the report stays in the buffer, where it can grow or leave with the settlement.
      if (this.#state === 'open' && !report) {
        hasSteps = this.#areStepsDue()
        if (hasSteps) this.#steps.isDue = false
        this.#current ??= this.#takeBuffer()
        report = this.#current
      }
      if (!report || this.#state === 'closed' || this.#current !== report) return undefined
      const running_steps = hasSteps ? this.#steps.toWire() : undefined
      return { id: this.#job.id, lease_generation: this.#job.leaseGeneration, ...report, running_steps }
    }
    let mayBeStored = false
    const send = () =>
      session.reports.send(queue, takeBody).catch((error: unknown) => {
        if (!isOutage(error) && !isProxyPage(error)) throw error
        this.#outage = error
        mayBeStored ||= error.effect === 'unknown'
        const delaysSettlement = this.#current === report && this.#state === 'reserved' && this.#hasBuffered()
        if (!report || mayBeStored || !delaysSettlement) throw error
        this.#putBack(report)
      })
    const othersPass = () => reachesServer(session.connection)
    let loneFailures = 0
    const pause = async () => {
      if (this.#chunks?.isAwaited) {
        await this.#heartbeat()
        loneFailures += 1
      }
      if (this.#outage && loneFailures === LONE_FAILURES_MAX) throw this.#outage
      await this.#pause()
    }
    try {
      const response = await persist(send, { othersPass, pause })
      if (response?.stream_full && report?.chunks) {
        this.#chunks?.closeAsFull()
        this.#warn(new Error(STREAM_FULL), 'chunks')
      }
      if (response && this.#current === report) this.#chunks?.confirm()
    } catch (error) {
      if (isQueueGone(error)) return this.close()
      if (report && this.#current === report && isUnknownField(error, ...NEWER_FIELDS)) {
        this.#steps.isDue ||= hasSteps
        return this.#fallBack(report, error)
      }
      if (this.#current === report) this.#chunks?.dropTaken()
      this.#droppedCount += (report?.dropped_count ?? 0) + (report?.logs?.length ?? 0)
      if (!report || !hasOnlySteps(report)) this.#warn(error)
    }
    if (this.#current !== report) return
    this.#current = undefined
    this.#outage = undefined
  }

  /** Sends a report again without what an older server has refused. */
  #fallBack(report: Report, refusal: unknown): void {
    this.#putBack(report)
    this.#current = undefined
    const { server } = this.#owner.session.connection
    if (server.noteRefusal('running_steps', refusal) || server.noteRefusal('warnings', refusal)) return
    if (server.noteRefusal('discard', refusal)) return this.#warnOfLackingDiscards()
    this.#chunks?.close()
    this.#warn(new Error('the server has no streams; upgrade it'), 'chunks')
  }

  #warnOfLackingDiscards(): void {
    this.#warn(new Error(unsupported('discardFailedChunks')), 'a discard')
  }

  /** Warns once per attempt, because a handler may report in a loop. */
  #warn(cause: unknown, subject = this.#current?.chunks ? 'a report with chunks' : 'progress or logs'): void {
    if (this.#warned?.has(subject) || this.#state === 'closed') return
    this.#warned ??= new Set()
    this.#warned.add(subject)
    const message = `dropped ${subject} of job ${this.#job.id}: ${messageOf(cause)}`
    this.#owner.report(new MillpondError('report_dropped', message, { value: this.#job.id, cause }))
  }
}

function hasOnlySteps({ progress, logs, dropped_count, chunks, warnings }: Report): boolean {
  return (progress ?? logs ?? dropped_count ?? chunks ?? warnings) === undefined
}

/** Returns a copy without lone surrogates, which does not keep a long line in memory as a slice would. */
export function truncated(line: string, limit = LINE_BYTES_MAX): string {
  const bytes = Buffer.byteLength(line)
  if (bytes <= limit) return Buffer.from(line).toString()
  const note = `… (truncated from ${bytes} bytes)`
  const kept = Buffer.alloc(limit - Buffer.byteLength(note))
  return kept.toString('utf8', 0, kept.write(line)) + note
}
