/**
 * Sends heartbeats from a thread while the event loop is blocked. They are fenced and do not extend `expire_in`, so a
 * hung attempt still fails. A failure of the thread is only ever a warning.
 */

import { Worker } from 'node:worker_threads'

import { clearTimeout, defer, now, setTimer } from '../../base/clock.js'
import { messageOf } from '../../base/errors.js'
import type { Connection, Route } from '../../http/connection.js'
import { SOURCE, type ThreadData, type Update } from './source.js'
import { FETCHES, LeaseTable } from './table.js'

/** The minimum time between starts. */
const RESTART_INTERVAL_MS = 1000

const threads = new WeakMap<Connection, HeartbeatThread>()

/** The time from the first `retain` to the last release. */
interface Run {
  users: number
  started?: Promise<void>
  worker?: Worker
  restart?: NodeJS.Timeout
}

export class HeartbeatThread {
  readonly #connection: Connection
  readonly #table = new LeaseTable((page) => this.#post({ page }))
  #run: Run | undefined
  #route: Route | undefined
  /** The socket that the thread uses. */
  #socketPath: string | undefined
  #hasFailedToStart = false

  private constructor(connection: Connection) {
    this.#connection = connection
  }

  /** Returns the thread of a connection, without starting it. */
  static of(connection: Connection): HeartbeatThread {
    let thread = threads.get(connection)
    if (!thread) threads.set(connection, (thread = new HeartbeatThread(connection)))
    return thread
  }

  /**
   * Starts the thread if needed, and resolves once it is ready or has failed to start. The result releases the thread,
   * and the last release stops it. A thread that is ready does not keep the process alive.
   */
  async retain(): Promise<() => void> {
    this.#run ??= { users: 0 }
    const run = this.#run
    run.users += 1
    await (run.started ??= this.#start(run))
    let isReleased = false
    return () => {
      if (isReleased) return
      isReleased = true
      if (--run.users > 0) return
      this.#run = undefined
      clearTimeout(run.restart)
      void run.worker?.terminate()
    }
  }

  /** Covers a lease until the result is called. The caller may block at once. A job without a heartbeat is ignored. */
  keep(queue: string, job: { id: string; leaseGeneration: string; heartbeatMs?: number }): () => void {
    if (job.heartbeatMs === undefined) return () => {}
    this.#followSocket()
    return this.#table.add(queue, job.id, job.leaseGeneration, job.heartbeatMs)
  }

  /**
   * Abandons a fetch if the event loop is blocked for so long that its leases, which last `leaseMs`, could expire
   * unread. The result ends that, and returns whether it has happened, in which case no job of the fetch may start.
   */
  guard(workerId: string, fetchNumber: number, leaseMs: number): () => boolean {
    this.#followSocket()
    return this.#table.add(FETCHES, workerId, String(fetchNumber), leaseMs)
  }

  async #start(run: Run): Promise<void> {
    const startedAt = now()
    const restart = () => {
      if (this.#run !== run) return
      run.restart = setTimer(startedAt + RESTART_INTERVAL_MS, () => void this.#start(run)).unref()
    }
    // A connection that opens on first use can fail here, which the worker's own requests report.
    const route = await this.#connection.route().catch(restart)
    if (!route || this.#run !== run) return
    this.#route = route
    try {
      await this.#spawn(run, route, (reason) => {
        this.#warn(`the heartbeat thread ended unexpectedly (${reason}) and is restarting`)
        restart()
      })
    } catch (error) {
      if (this.#hasFailedToStart || this.#run !== run) return
      this.#hasFailedToStart = true
      const effect = 'a task that blocks the event loop for longer than its heartbeat will lose its job'
      this.#warn(`cannot start the heartbeat thread, so ${effect}: ${messageOf(error)}`)
    }
  }

  /** Resolves when the thread is ready, and rejects if it ends before that. */
  #spawn(run: Run, route: Route, onCrash: (reason: string) => void): Promise<void> {
    const { origin, ca, prefix, headers } = route
    const { pages, size } = this.#table
    const socketPath = route.socketPath()
    this.#socketPath = socketPath
    const pinged = new Int32Array(new SharedArrayBuffer(4))
    const workerData: ThreadData = { origin, ca, prefix, headers, socketPath, pages, size, pinged }
    // The application's preloads, such as loaders and tracing, would otherwise run again in the thread.
    const env = { ...process.env, NODE_OPTIONS: '' }
    const worker = new Worker(SOURCE, { eval: true, workerData, execArgv: [], env })
    run.worker = worker
    return new Promise((resolve, reject) => {
      let isReady = false
      let failure: string | undefined
      worker.on('message', (message: 'ready' | 'ping') => {
        if (message === 'ping') {
          Atomics.store(pinged, 0, 0)
          return this.#followSocket()
        }
        isReady = true
        worker.unref()
        resolve()
      })
      worker.on('error', (error) => (failure = messageOf(error)))
      worker.on('exit', (code) => {
        run.worker = undefined
        failure ??= `exit code ${code}`
        if (!isReady) reject(new Error(failure))
        else if (this.#run === run) onCrash(failure)
      })
    })
  }

  #followSocket(): void {
    const socketPath = this.#route?.socketPath()
    if (socketPath !== this.#socketPath) this.#post({ socketPath: (this.#socketPath = socketPath) })
  }

  #post(update: Update): void {
    this.#run?.worker?.postMessage(update)
  }

  #warn(message: string): void {
    const onWarning = this.#route?.onWarning
    defer(() => (onWarning ? onWarning(message, { type: 'heartbeat_thread' }) : process.emitWarning(message)))
  }
}
