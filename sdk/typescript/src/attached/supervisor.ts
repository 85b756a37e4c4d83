/**
 * Keeps a server running for one store. Every process that uses the store holds an idle connection to the server's
 * socket and starts a server when that closes. The servers elect one of them with a file lock.
 */

import { createConnection, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'

import { messageOf } from '../errors.js'
import { Child } from './child.js'
import { attachFailed } from './failure.js'
import { socketPath } from './host.js'
import type { Store } from './store.js'

/** How long the first start waits for a server elsewhere to release the store. */
const HELD_WAIT_MS = 30_000
const HELD_POLL_MS = 500
/** The minimum time between restarts. */
const RESTART_INTERVAL_MS = 1000
/** How both stores report that another server holds them. */
const HELD = /another (server|process)/

export type WarningListener = (message: string, data: Record<string, unknown>) => void

export class Supervisor {
  /** Resolves when a server first accepts connections. */
  readonly started: Promise<void>
  /** Why no server is running, if the latest restart failed. */
  failure: string | undefined
  readonly #store: Store
  readonly #directory: string
  readonly #warn: WarningListener
  #name: string
  #child: Child | undefined
  #watch: Socket | undefined
  #stopped = false

  /** `otherNames` are the sockets that the store reported just before. */
  constructor(store: Store, directory: string, otherNames: string[], warn: WarningListener) {
    this.#store = store
    this.#directory = directory
    this.#warn = warn
    this.#name = store.name
    this.started = this.#start(otherNames)
  }

  get socketPath(): string {
    return socketPath(this.#directory, this.#name)
  }

  /** Checks the socket again, because a request could not connect although the watched connection is open. */
  recheck(): void {
    this.#watch?.destroy()
  }

  async stop(): Promise<void> {
    this.#stopped = true
    this.#watch?.destroy()
    await this.#child?.stop()
  }

  async #start(otherNames: string[]): Promise<void> {
    const deadline = performance.now() + HELD_WAIT_MS
    if (!(await this.#join([this.#name, ...otherNames]))) {
      await this.#store.checkCapacity()
      for (let failure; (failure = await this.#launch()) !== undefined; await sleep(HELD_POLL_MS)) {
        if (!HELD.test(failure)) throw attachFailed(failure)
        if (performance.now() >= deadline) {
          throw attachFailed(
            `processes on several hosts cannot share one, and after ${HELD_WAIT_MS / 1000} s: ${failure}`
          )
        }
      }
    }
    void this.#supervise()
  }

  async #supervise(): Promise<void> {
    let next = 0
    while (!this.#stopped) {
      const watch = this.#watch
      if (watch && !watch.closed) await new Promise((resolve) => watch.once('close', resolve))
      await sleep(Math.max(0, next - performance.now()), undefined, { ref: false })
      next = performance.now() + RESTART_INTERVAL_MS
      // The server also closes connections that were idle for two minutes.
      const failure = (await this.#join([this.#name])) ? undefined : await this.#launch().catch(messageOf)
      if (failure !== undefined && this.failure === undefined && !this.#stopped) {
        this.#warn(`cannot restart the attached Millpond server, still trying: ${failure}`, {
          socket: this.socketPath
        })
      }
      this.failure = failure
    }
  }

  /** Starts a server, or joins one that another process starts at the same time. Returns why neither worked. */
  async #launch(): Promise<string | undefined> {
    for (;;) {
      // The previous server may still run if only its socket file was deleted.
      await this.#child?.stop()
      const settings = { socket: this.socketPath, ...(await this.#store.settings(this.#name)) }
      if (this.#stopped) return undefined
      const child = (this.#child = new Child(settings))
      const result = await child.status
      if (result.status === 'listening') this.#reportCrash(child)
      else await child.stop()
      if (result.status === 'failed') {
        const joined = HELD.test(result.message) && (await this.#join(await this.#store.otherNames()))
        return joined ? undefined : result.message
      }
      if (await this.#join([this.#name])) return undefined
      if (result.status === 'listening') return `it does not accept connections on ${this.socketPath}`
    }
  }

  #reportCrash(child: Child): void {
    void child.exited.then((status) => {
      if (this.#stopped || (child.stopping && status === 'exit code 0')) return
      this.#warn(`the attached Millpond server ended unexpectedly (${status}) and is restarting`, {
        pid: child.pid,
        status
      })
    })
  }

  /** Watches the first of these sockets that accepts a connection. Returns false if none does. */
  async #join(names: string[]): Promise<boolean> {
    for (const name of names) {
      const socket = createConnection(socketPath(this.#directory, name))
      const connected = await new Promise((resolve) => {
        socket.once('connect', () => resolve(true)).on('error', () => resolve(false))
      })
      if (!connected) continue
      this.#name = name
      this.#watch = socket.unref().resume()
      if (this.#stopped) socket.destroy()
      return true
    }
    return false
  }
}
