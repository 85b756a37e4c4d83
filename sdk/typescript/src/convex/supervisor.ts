/** Keeps one thread working tasks: replaces it with new code, and restarts it after a crash. */

import { setTimeout as sleep } from 'node:timers/promises'

import { messageOf } from '../base/errors.js'
import type { Build } from './bundle.js'
import type { Settings } from './settings.js'
import { createThread, log, openThread, type FunctionThread } from './thread.js'

/** The pause before a restart doubles between these. A thread that outlives the longest pause resets it. */
const RESTART_PAUSE_MS = { first: 250, last: 30_000 }
const STOP_GRACE_MS = 5000
/** The time after the grace period in which a thread can report its interrupted tasks. */
const STOP_REPORT_MS = 2000
/** A reload lets tasks finish on the code that they started with. */
const RELOAD_GRACE_MS = 3_600_000

export class Supervisor {
  readonly #settings: Settings
  readonly #threads = new Set<FunctionThread>()
  /** The threads that have started working tasks. */
  readonly #working = new WeakSet<FunctionThread>()
  /** The builds whose cron jobs are set. A restart must not set them again, over those of a newer host. */
  readonly #synced = new WeakSet<Build>()
  /** Aborted when the current code is replaced or stopped. */
  #current: AbortController | undefined
  #stopped: Promise<void> | undefined

  constructor(settings: Settings) {
    this.#settings = settings
  }

  get running(): boolean {
    return this.#current !== undefined
  }

  get stopping(): boolean {
    return this.#stopped !== undefined
  }

  /** Switches to this code and prints its functions. If it does not load, the previous code keeps running. */
  async load(build: Build): Promise<void> {
    const { thread, names } = await this.#open(build)
    this.#current?.abort()
    for (const other of this.#threads) if (other !== thread) this.#retire(other, RELOAD_GRACE_MS)
    this.#current = new AbortController()
    void this.#supervise(thread, build, this.#current.signal)
    console.log(`hosting ${names.length} function${names.length === 1 ? '' : 's'}`)
  }

  /** Stops leasing and lets running tasks finish for 5 s. A second call ends that wait. */
  stop(): Promise<void> {
    if (this.#stopped) this.#endThreads()
    return (this.#stopped ??= this.#shutDown())
  }

  async #shutDown(): Promise<void> {
    this.#current?.abort()
    const timer = setTimeout(() => this.#endThreads(), STOP_GRACE_MS + STOP_REPORT_MS)
    for (const thread of this.#threads) this.#retire(thread, STOP_GRACE_MS)
    await Promise.all([...this.#threads].map((thread) => thread.ended))
    clearTimeout(timer)
  }

  #endThreads(): void {
    for (const thread of this.#threads) thread.end('the host stopped')
  }

  #retire(thread: FunctionThread, graceMs: number): void {
    const end = () => thread.end('the host stopped')
    if (this.#working.has(thread)) thread.call('stop', graceMs).then(end, end)
    else end()
  }

  async #open(build: Build): Promise<{ thread: FunctionThread; names: string[] }> {
    if (this.stopping) throw new Error('the host stopped')
    const thread = createThread(build, this.#settings)
    this.#threads.add(thread)
    void thread.ended.then(() => this.#threads.delete(thread))
    return { thread, names: await openThread(thread, build) }
  }

  async #supervise(first: FunctionThread, build: Build, signal: AbortSignal): Promise<void> {
    let ended = this.#work(first, build, signal)
    for (let pause = RESTART_PAUSE_MS.first; ; pause = Math.min(pause * 2, RESTART_PAUSE_MS.last)) {
      const started = performance.now()
      const reason = await ended
      if (signal.aborted) return
      if (performance.now() - started > RESTART_PAUSE_MS.last) pause = RESTART_PAUSE_MS.first
      log(`restarting the functions in ${pause} ms: ${reason}`)
      if (!(await sleep(pause, true, { signal }).catch(() => false))) return
      ended = this.#open(build).then(({ thread }) => this.#work(thread, build, signal), messageOf)
    }
  }

  /** Resolves with the reason once the thread has ended. */
  #work(thread: FunctionThread, build: Build, signal: AbortSignal): Promise<string> {
    this.#working.add(thread)
    thread.watch()
    thread.call('start', undefined).catch((error: unknown) => thread.end(messageOf(error)))
    if (!this.#synced.has(build) && !signal.aborted) void this.#syncCrons(thread, build, signal)
    return thread.ended
  }

  async #syncCrons(thread: FunctionThread, build: Build, signal: AbortSignal): Promise<void> {
    try {
      const { count, warnings } = await thread.call('syncCrons', undefined)
      this.#synced.add(build)
      for (const warning of warnings) log(`warning: ${warning}`)
      if (count > 0) console.log(`scheduled ${count} cron job${count === 1 ? '' : 's'}`)
    } catch (error) {
      if (!signal.aborted) log(`cannot update the cron jobs: ${messageOf(error)}`)
    }
  }
}
