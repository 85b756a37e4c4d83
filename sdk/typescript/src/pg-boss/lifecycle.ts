/** Starting and stopping an instance. Starts and stops run one at a time, in the order they were called. */

import assert, { AssertionError } from 'node:assert'
import type { EventEmitter } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { now, until } from '../base/clock.js'
import { hasCode, messageOf } from '../base/errors.js'
import { STOP_MARGIN_MS } from '../http/retry.js'
import { translateError } from './errors.js'
import { databaseSettings, Pool } from './pool.js'
import { listQueues } from './queues.js'
import { prepareSchema } from './schema.js'
import { Session, type Host } from './session.js'
import { duration } from './start-after.js'
import { runDueWork, warnOfQueues } from './supervise.js'
import { Telemetry } from './telemetry.js'
import type { PgBossEventMap, StartOptions, StopOptions } from './types/index.js'
import { unsupportedOptions, type Config } from './validation/config.js'
import { integer } from './validation/rules.js'
import { Workers } from './work/workers.js'

const RETRY_MAX_SECONDS = 30

export class Lifecycle {
  readonly host: Host
  /** Set from a successful start until the end of the next stop. */
  workers: Workers | undefined
  readonly #pool: Pool | undefined
  readonly #calls = new Set<Promise<unknown>>()
  #session: Session | undefined
  #superviseTimer: NodeJS.Timeout | undefined
  #transition: { kind: 'start' | 'stop'; done: Promise<void> } | undefined
  #retries = new AbortController()

  constructor(config: Config, events: EventEmitter<PgBossEventMap>) {
    const settings = config.db ? undefined : databaseSettings(config)
    this.#pool = settings && new Pool(settings, (error) => events.emit('error', error))
    this.host = { config, events, spies: new Map(), telemetry: new Telemetry(config), db: config.db ?? this.#pool }
  }

  /** Runs a call that concerns the queue `name`, if any. A stop waits for it before closing the connection. */
  async call<T>(name: string | undefined, run: (session: Session) => Promise<T>): Promise<T> {
    assert(this.#session, 'Database not opened. Call start() before using pg-boss, or again after stop().')
    const call = run(this.#session)
    this.#calls.add(call)
    try {
      return await call
    } catch (error) {
      throw translateError(error, name)
    } finally {
      this.#calls.delete(call)
    }
  }

  start({ attempts = 1 }: StartOptions): Promise<void> {
    assert(integer(1)(attempts), 'start() attempts must be an integer of 1 or more')
    const { signal } = this.#retries
    return this.#enqueue('start', async () => {
      if (!this.workers) await this.#startWithRetries(attempts, signal)
    })
  }

  stop({ close = true, graceful = true, timeout = 30_000 }: StopOptions): Promise<void> {
    this.#retries.abort()
    this.#retries = new AbortController()
    return this.#enqueue('stop', async () => {
      const { workers } = this
      clearInterval(this.#superviseTimer)
      this.host.telemetry.stopObserving()
      const timeoutMs = graceful ? Math.max(timeout, 1000) : 0
      const deadline = now() + timeoutMs + STOP_MARGIN_MS
      await workers?.stop(timeoutMs)
      this.workers = undefined
      if (close) await this.#close(deadline)
      if (workers) this.host.events.emit('stopped')
    })
  }

  /** Queues a transition, or joins the last one if that is of the same kind. */
  #enqueue(kind: 'start' | 'stop', run: () => Promise<void>): Promise<void> {
    const previous = this.#transition
    if (previous?.kind === kind) return previous.done
    const done = (previous ? previous.done.then(run, run) : run()).finally(() => {
      if (this.#transition?.done === done) this.#transition = undefined
    })
    this.#transition = { kind, done }
    return done
  }

  async #startWithRetries(attempts: number, cancelled: AbortSignal): Promise<void> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#open()
      } catch (error) {
        await this.#close(Infinity)
        const misconfigured = error instanceof AssertionError || hasCode(error, 'invalid_field')
        if (attempt === attempts || misconfigured || cancelled.aborted) throw error
        if (attempt === 1) {
          const message = `start() failed and will try again, up to ${attempts - 1} more times: ${messageOf(error)}`
          this.host.events.emit('warning', {
            message,
            data: { type: 'start_retry', attempts, error: messageOf(error) }
          })
        }
        const seconds = Math.min(2 ** (attempt - 1), RETRY_MAX_SECONDS)
        await sleep(seconds * 1000, undefined, { signal: cancelled }).catch(() => {
          throw error
        })
      }
    }
  }

  async #open(): Promise<void> {
    const { config, events } = this.host
    this.#session ??= await Session.open(this.host)
    const session = this.#session
    if (config.queueStatRetentionDays !== undefined) {
      await runDueWork(session, { statistics_retention: duration(config.queueStatRetentionDays * 86_400) })
    }
    for (const option of unsupportedOptions(config, session.connection.attached)) {
      session.warn('unsupported_option', `The option ${option} has no effect in millpond/pg-boss`, { option })
    }
    await prepareSchema(session)
    // On a small plan, a host that starts at the same time needs this connection.
    await this.#pool?.closeIfIdle()
    this.workers = new Workers(session)
    this.host.telemetry.observe(() => listQueues(session))
    const { supervise = true, superviseIntervalSeconds = 60 } = config
    if (!supervise) return
    this.#superviseTimer = setInterval(() => {
      this.call(undefined, warnOfQueues).catch((error: Error) => events.emit('error', error))
    }, superviseIntervalSeconds * 1000)
  }

  /** Waits for the calls in flight until `deadline`, and then fails them. */
  async #close(deadline: number): Promise<void> {
    const session = this.#session
    this.#session = undefined
    await until(deadline, Promise.allSettled([...this.#calls, session?.drain()]))
    await until(deadline, Promise.all([session?.connection.close(), this.#pool?.close()]))
  }
}
