/**
 * Keeps a server running on this host for one store. Every process that uses the store holds an idle connection to the
 * server's socket and starts a server when that closes. The servers of a host elect one of them with a file lock.
 * Whether that one owns the store or forwards to another host makes no difference here.
 */

import { existsSync } from 'node:fs'
import { createConnection, type Socket } from 'node:net'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'

import { clearTimeout, setTimeout } from '../base/clock.js'
import { messageOf } from '../base/errors.js'
import { causeInMessage, type Cause, type Failure } from './cause.js'
import { Child } from './child.js'
import { attachFailed, storeRefused } from './failure.js'
import { socketName, socketPath } from './host.js'
import { PasswordFile, passwordLine } from './password-file.js'
import type { Store, Survey } from './store.js'

/** How long the first start waits for a process that cannot share the store to release it. */
const HELD_WAIT_MS = 30_000
const HELD_POLL_MS = 500
/** The minimum time between restarts. */
const RESTART_INTERVAL_MS = 1000
/** After a rotation, the server must have the new password before the 30 s of a call's retries end. */
const PASSWORD_INTERVAL_MS = 12_000
/** The failures that can pass. Hosts that start together can cause each other a lack of connections. */
const RETRIED: Cause[] = ['in_use', 'interrupted', 'pool_exhausted', 'removed', 'too_many_connections']
const REMOVED: Failure = {
  cause: 'removed',
  message: 'the schema or data directory was removed, and only a new client creates it again'
}

export type WarningListener = (message: string, data: Record<string, unknown>) => void

export class Supervisor {
  /** Those with a password file. They share one listener, because Node warns about many. */
  static readonly #withPassword = new Set<Supervisor>()
  /** Why no server is running, if the latest restart failed. */
  failure: string | undefined
  readonly #store: Store
  readonly #directory: string
  readonly #warn: WarningListener
  #name: string
  #child: Child | undefined
  #watch: Socket | undefined
  #turn: Promise<unknown> = Promise.resolve()
  #passwordFile: PasswordFile | undefined
  #passwordTimer: NodeJS.Timeout | undefined
  #passwordCalls = 0
  /** The result of the latest call that has returned. A slow, earlier call must not replace it. */
  #newestPassword = { call: 0, line: '' }
  /** The child, from its report that it listens until it exits. */
  #listener: Child | undefined
  #supervising = false
  #stopped = false

  constructor(store: Store, directory: string, warn: WarningListener) {
    this.#store = store
    this.#directory = directory
    this.#warn = warn
    this.#name = store.name
  }

  get socketPath(): string {
    return socketPath(this.#directory, this.#name)
  }

  /** Resolves when a server accepts a new client's connections. Creates the store if `survey` did not find it. */
  start(survey: Survey): Promise<void> {
    return this.#supervising && survey.exists ? Promise.resolve() : this.#inTurn(() => this.#start(survey))
  }

  /** Checks the socket again, because a request could not connect although the watched connection is open. */
  recheck(): void {
    this.#watch?.destroy()
  }

  async stop(): Promise<void> {
    this.#stopped = true
    this.#watch?.destroy()
    clearTimeout(this.#passwordTimer)
    if (this.#listener) this.#passwordFile?.claim()
    await this.#child?.stop()
    if (!existsSync(this.socketPath)) this.#passwordFile?.remove()
    Supervisor.#withPassword.delete(this)
    if (Supervisor.#withPassword.size === 0) process.off('exit', Supervisor.#removePasswords)
  }

  /** A server ends with the process that started it, and the process that starts the next one writes the file again. */
  static #removePasswords(this: void): void {
    for (const each of Supervisor.#withPassword) {
      if (each.#listener) each.#passwordFile?.claim()
      if (each.#listener || !existsSync(each.socketPath)) each.#passwordFile?.remove()
    }
  }

  /** Writes the password for the server under the current name, and returns the file's path. */
  async #writePassword(purpose: 'launch' | 'refresh'): Promise<string | undefined> {
    const { login } = this.#store
    if (!login) return undefined
    const call = ++this.#passwordCalls
    const line = await passwordLine(login.password)
    if (this.#stopped) return undefined
    if (call > this.#newestPassword.call) this.#newestPassword = { call, line }
    if (Supervisor.#withPassword.size === 0) process.on('exit', Supervisor.#removePasswords)
    Supervisor.#withPassword.add(this)
    // Processes with different roles can share a server, and must not give it each other's passwords.
    const path = join(this.#directory, `${socketName(this.#name, login.user)}.pgpass`)
    if (this.#passwordFile?.path !== path) {
      this.#passwordFile?.remove()
      this.#passwordFile = new PasswordFile(path)
    }
    // Another process's server that has no such file does not need one, and nothing would delete it.
    if (purpose === 'launch' || this.#listener || this.#passwordFile.exists)
      this.#passwordFile.write(this.#newestPassword.line)
    return path
  }

  #keepPassword(): void {
    if (this.#stopped || !this.#store.login) return
    const refresh = () => {
      this.#keepPassword()
      this.#writePassword('refresh').catch((error: unknown) => {
        const message = `cannot refresh the password of the attached Millpond server: ${messageOf(error)}`
        if (!this.#stopped) this.#warn(message, { socket: this.socketPath })
      })
    }
    this.#passwordTimer = setTimeout(refresh, PASSWORD_INTERVAL_MS).unref()
  }

  /** Runs one start or restart at a time, so that neither stops the server that another has just launched. */
  #inTurn<T>(work: () => Promise<T>): Promise<T> {
    const done = this.#turn.then(work)
    this.#turn = done.catch(() => {})
    return done
  }

  async #start(survey: Survey): Promise<void> {
    // An earlier turn may have created the store since the survey.
    if (this.#supervising && (survey.exists || (await this.#store.survey()).exists)) return
    const deadline = performance.now() + HELD_WAIT_MS
    // A server that listens although its store does not exist is about to exit.
    if (!survey.exists || !(await this.#join([this.#name, ...survey.otherNames]))) {
      await this.#store.checkCapacity()
      for (let failure; (failure = await this.#launch()) !== undefined; await sleep(HELD_POLL_MS)) {
        if (!RETRIED.includes(failure.cause) || performance.now() >= deadline) throw this.#errorOf(failure)
      }
    }
    this.failure = undefined
    if (!this.#supervising) void this.#supervise()
  }

  #errorOf({ cause, message }: Failure): Error {
    const waited = `after ${HELD_WAIT_MS / 1000} s: ${message}`
    if (cause === 'not_started') return attachFailed(message)
    if (cause === 'in_use') return this.#store.held(waited)
    return storeRefused(cause === 'removed' ? `its previous server still runs ${waited}` : message, cause)
  }

  async #supervise(): Promise<void> {
    this.#supervising = true
    this.#keepPassword()
    let next = 0
    while (!this.#stopped) {
      const watch = this.#watch
      if (watch && !watch.closed) await new Promise((resolve) => watch.once('close', resolve))
      await sleep(Math.max(0, next - performance.now()), undefined, { ref: false })
      next = performance.now() + RESTART_INTERVAL_MS
      const failure = await this.#inTurn(() => this.#restart()).then((failed) => failed?.message, messageOf)
      if (failure !== undefined && this.failure === undefined && !this.#stopped) {
        this.#warn(`cannot restart the attached Millpond server, still trying: ${failure}`, {
          socket: this.socketPath
        })
      }
      this.failure = failure
    }
  }

  async #restart(): Promise<Failure | undefined> {
    // The server also closes connections that were idle for two minutes.
    if (this.#stopped || (await this.#join([this.#name]))) return undefined
    // Creating the store here would undo a test suite's cleanup, or get in the way of a restore.
    return (await this.#store.survey()).exists ? this.#launch() : REMOVED
  }

  /** Starts a server, or joins one that another process starts at the same time. Returns why neither worked. */
  async #launch(): Promise<Failure | undefined> {
    for (;;) {
      // The previous server may still run if only its socket file was deleted.
      await this.#child?.stop()
      const passfile = await this.#writePassword('launch')
      const settings = { socket: this.socketPath, ...(await this.#store.settings(this.#name, passfile)) }
      if (this.#stopped) return undefined
      const child = new Child(settings)
      this.#child = child
      const result = await child.status
      if (result.status === 'listening') this.#follow(child)
      else await child.stop()
      if (result.status === 'failed') {
        const { message, cause = causeInMessage(message) } = result
        const joined = cause === 'in_use' && (await this.#join((await this.#store.survey()).otherNames))
        return joined ? undefined : { cause, message }
      }
      if (result.status === 'served' && !(await this.#store.survey()).exists) return REMOVED
      if (await this.#join([this.#name])) return undefined
      if (result.status === 'listening')
        return { cause: 'other', message: `it does not accept connections on ${this.socketPath}` }
    }
  }

  #follow(child: Child): void {
    this.#listener = child
    void child.exited.then((status) => {
      if (this.#listener === child) this.#listener = undefined
      if (this.#stopped || status === 'exit code 0') return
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
      this.#watch?.destroy()
      this.#watch = socket.unref().resume()
      if (this.#stopped) socket.destroy()
      return true
    }
    return false
  }
}
