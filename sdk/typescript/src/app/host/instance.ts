/** One version of the app while it runs: its threads, its consumers and its work in flight. */

import { setMaxListeners } from 'node:events'
import type { IncomingMessage, ServerResponse } from 'node:http'

import { untilAborted } from '../../base/clock.js'
import { messageOf, MillpondError } from '../../base/errors.js'
import type { AppApi, Version, VersionWithCode } from '../api.js'
import { databaseSecrets, databaseWarning } from '../database.js'
import type { Database } from '../dev-socket.js'
import { readManifest } from '../manifest.js'
import { isCurrent } from '../schedules.js'
import { Redactor } from '../secrets.js'
import { consume, type ConsumerContext } from './consumer.js'
import { runCrons } from './crons.js'
import type { RequestHead } from './http/body.js'
import { forward } from './http/server.js'
import type { Log } from './log.js'
import { Parking } from './parking.js'
import type { HostMethods, RuntimeMethods, RuntimeSettings, SendResult } from './protocol.js'
import { Pool } from './thread/pool.js'
import { withSourceRoot } from './thread/source-map.js'
import { Thread, type Output, type ThreadOptions } from './thread/thread.js'

const RUNTIME = new URL('./runtime/index.js', import.meta.url)
const PARKED = 'the app was parked'

export interface InstanceContext {
  api: AppApi
  directory: string
  database: Database | undefined
  output: Output
  log: Log
  trustProxy: boolean
  parkAfterMs: number | undefined
  onOutdated: () => void
}

export class Instance {
  readonly version: Pick<Version, 'version' | 'digest' | 'name' | 'shared'>
  readonly secrets: Record<string, string>
  /** Resolves when the code has loaded, or has failed to load and the reason is logged. */
  readonly ready: Promise<void>
  readonly #context: InstanceContext
  readonly #threadOptions: ThreadOptions
  readonly #threads = new Set<Thread<RuntimeMethods>>()
  readonly #work = new Set<Promise<unknown>>()
  readonly #retired = new AbortController()
  readonly #abandoned = new AbortController()
  readonly #parking: Parking | undefined
  /** Serves all requests and no batches, so that a queue handler that hangs does not affect them. */
  #fetchThread: Thread<RuntimeMethods>

  constructor(host: InstanceContext, code: VersionWithCode, secrets: Record<string, string>) {
    const { version, digest, vars = {}, producers, consumers } = code
    this.version = { version, digest, name: code.name, shared: code.shared }
    this.secrets = secrets
    const redactor = new Redactor(secrets)
    const context = { ...host, log: (message: string) => host.log(redactor.text(message)) }
    this.#context = context
    const manifest = readManifest(code.bundle)
    for (const name of manifest.secrets) {
      if (!(name in secrets || name in vars || name in process.env)) host.log(`the required secret ${name} is not set`)
    }
    const settings: RuntimeSettings = { vars, producers, secrets, manifest, database: host.database }
    for (const value of databaseSecrets(settings)) redactor.add(value)
    const warning = databaseWarning(settings)
    if (warning !== undefined) host.log(`warning: ${code.name}: ${warning}`)
    const methods: HostMethods = {
      send: ({ queue, messages }) => this.#send(queue, messages),
      secretRead: (value) => redactor.add(value)
    }
    const bundle = withSourceRoot(code.bundle, context.directory)
    const { output } = context
    this.#threadOptions = { runtime: RUNTIME, settings, methods, bundle, output, filterErrors: redactor.bytes }
    if (host.parkAfterMs !== undefined)
      this.#parking = new Parking(host.parkAfterMs, this.#retired.signal, () => this.#park())
    this.#fetchThread = this.#startFetchThread()
    this.ready = this.#fetchThread.loaded.catch((error: unknown) => {
      if (!this.#retired.signal.aborted) context.log(`version ${version}: ${messageOf(error)}`)
    })

    const [retired, abandoned] = [this.#retired.signal, this.#abandoned.signal]
    setMaxListeners(0, retired, abandoned)
    const pool = new Pool(() => this.#startThread())
    const track = (work: Promise<unknown>) => this.#track(work)
    const triggers = { ...this.version, crons: manifest.crons }
    const shared: ConsumerContext = {
      ...context,
      ...{ version, pool, retired, abandoned, track, redact: redactor.text, parking: this.#parking },
      isCurrent: () => isCurrent(host.api, triggers, retired)
    }
    for (const consumer of consumers) track(consume(shared, consumer))
    track(runCrons(shared, triggers))
  }

  get isParked(): boolean {
    return this.#parking?.isParked ?? false
  }

  serve(request: IncomingMessage, response: ServerResponse): void {
    const run = async (head: RequestHead) => {
      if (!this.#fetchThread.alive) this.#fetchThread = this.#startFetchThread()
      const thread = this.#fetchThread
      await thread.loaded
      if (request.socket.destroyed) return
      const ending = await thread.call('fetch', head, [head.port])
      if (ending === 'overdue') this.#parking?.hold(thread.call('overdueSettled', undefined))
    }
    // The query is left out because it can contain secrets.
    const log = (error: unknown) =>
      this.#context.log(`${request.method} ${request.url?.split('?')[0]} failed: ${messageOf(error)}`)
    const served = forward(request, response, run, log, this.#context.trustProxy)
    this.#parking?.hold(served)
    this.#track(served)
  }

  /** Stops leasing, waits for the work in flight, and ends the threads. */
  async retire(): Promise<void> {
    this.#retired.abort()
    while (this.#work.size > 0) await Promise.all(this.#work)
    this.#endThreads('the version was retired')
  }

  /** Ends the wait of `retire`: ends the handlers that are running and settles their batches as lost. */
  abandon(): void {
    this.#abandoned.abort()
    this.#endThreads('the host stopped')
  }

  #park(): void {
    this.#endThreads(PARKED)
    this.#context.log(`parked version ${this.version.version}`)
  }

  #endThreads(reason: string): void {
    for (const thread of this.#threads) thread.end(reason)
  }

  #startThread(): Thread<RuntimeMethods> {
    const thread = new Thread<RuntimeMethods>(this.#threadOptions)
    if (this.isParked) this.#context.log(`waking version ${this.version.version}`)
    this.#parking?.wake(thread.loaded)
    this.#threads.add(thread)
    void thread.ended.then(() => this.#threads.delete(thread))
    return thread
  }

  #startFetchThread(): Thread<RuntimeMethods> {
    const thread = this.#startThread()
    const supervise = async () => {
      thread.watch()
      const reason = await thread.ended
      if (!this.#retired.signal.aborted && reason !== PARKED) this.#context.log(`replacing the fetch thread: ${reason}`)
    }
    thread.loaded.then(supervise, () => {})
    return thread
  }

  /** A send is work in flight too, because a handler may have returned without waiting for it. */
  #send(queue: string, messages: string): Promise<SendResult> {
    const sent = this.#context.api.send(queue, messages).then(
      (ids): SendResult => ({ ids }),
      (error: unknown): SendResult => {
        if (!(error instanceof MillpondError)) throw error
        return { error: { ...error, message: error.message } }
      }
    )
    this.#parking?.hold(sent)
    this.#track(untilAborted(this.#abandoned.signal, Promise.allSettled([sent])))
    return sent
  }

  #track(work: Promise<unknown>): void {
    const tracked = work
      .catch((error: unknown) => this.#context.log(`internal error: ${messageOf(error)}`))
      .finally(() => this.#work.delete(tracked))
    this.#work.add(tracked)
  }
}
