/** A worker thread that has loaded a bundle, seen from the main thread. `inside.ts` is the other side. */

import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Writable } from 'node:stream'
import { MessageChannel, Worker, type MessagePort, type Transferable } from 'node:worker_threads'

import { messageOf } from '../../../base/errors.js'
import { describeError } from './describe.js'
import { Rpc, type Argument, type Methods, type Result } from './rpc.js'

const LOAD_TIMEOUT_MS = 30_000
const BLOCKED_TIMEOUT_MS = 30_000
const PING_INTERVAL_MS = 1000

export interface Output {
  stdout: Writable
  stderr: Writable
}

export interface ThreadOptions {
  /** The module that the thread starts with. It calls `serve`. */
  runtime: URL
  /** Passed to the runtime. */
  settings: unknown
  bundle: string
  /** The functions that the runtime can call. */
  methods: object
  output: Output
  /** Rewrites what the thread writes to stderr. */
  filterErrors?: (data: Uint8Array) => Uint8Array
}

export interface ThreadData {
  port: MessagePort
  settings: unknown
  /** One counter: the number of writes that the main thread has not finished. */
  unwritten: Int32Array
}

/** The methods of every thread. */
export interface Control {
  load(file: string): Promise<void>
  ping(): void
}

/** The methods that every thread can call. */
export interface Console {
  write(chunk: { stream: keyof Output; data: Uint8Array }): void
}

export class Thread<Remote extends Methods<Remote>> {
  /** Rejects with the reason if the bundle does not load, and the thread has then ended. */
  readonly loaded: Promise<void>
  /** Resolves with the reason once the thread has died or been ended. */
  readonly ended: Promise<string>
  readonly #rpc: Rpc<Remote>
  readonly #control: Rpc<Control>
  readonly #worker: Worker
  #resolveEnded: ((reason: string) => void) | undefined
  #watchdog: NodeJS.Timeout | undefined

  constructor({ runtime, settings, bundle, methods, output, filterErrors }: ThreadOptions) {
    const { port1, port2 } = new MessageChannel()
    const unwritten = new Int32Array(new SharedArrayBuffer(4))
    const write: Console['write'] = ({ stream, data }) => {
      output[stream].write(stream === 'stderr' && filterErrors ? filterErrors(data) : data, () => {
        Atomics.sub(unwritten, 0, 1)
        Atomics.notify(unwritten, 0)
      })
    }
    this.#rpc = new Rpc(port1, { ...methods, write })
    this.#control = this.#rpc as unknown as Rpc<Control>
    this.ended = new Promise((resolve) => (this.#resolveEnded = resolve))

    const workerData: ThreadData = { port: port2, settings, unwritten }
    this.#worker = new Worker(runtime, { workerData, transferList: [port2] })
    this.#worker.on('error', (error) => this.end(`the thread crashed: ${describeError(error)}`))
    this.#worker.on('exit', (code) => this.end(`the thread exited with code ${code}`))
    this.loaded = this.#load(bundle)
  }

  get alive(): boolean {
    return this.#resolveEnded !== undefined
  }

  /** Rejects with the reason if the thread ends first. */
  call<Name extends keyof Remote>(
    method: Name,
    argument: Argument<Remote[Name]>,
    transfer?: Transferable[]
  ): Promise<Result<Remote[Name]>> {
    return this.#rpc.call(method, argument, transfer)
  }

  /** Ends the thread if its event loop is ever blocked for 30 s. */
  watch(): void {
    if (!this.alive) return
    const blocked = () => this.end(`the thread was blocked for ${BLOCKED_TIMEOUT_MS / 1000} s`)
    this.#watchdog = setTimeout(blocked, BLOCKED_TIMEOUT_MS)
    const again = () => {
      clearTimeout(this.#watchdog)
      if (this.alive) this.#watchdog = setTimeout(() => this.watch(), PING_INTERVAL_MS)
    }
    this.#control.call('ping', undefined).then(again, again)
  }

  /** Stops the thread, even in an infinite loop, and shows the output that it has written. */
  end(reason: string): void {
    if (!this.#resolveEnded) return
    this.#resolveEnded(reason)
    this.#resolveEnded = undefined
    clearTimeout(this.#watchdog)
    // Not awaited: a thread in a blocking system call exits only when the call returns.
    void this.#worker.terminate()
    this.#rpc.close(new Error(reason))
  }

  /** The file exists only while it loads, so a host that is killed leaves no copy of the code behind. */
  async #load(bundle: string): Promise<void> {
    const timer = setTimeout(() => this.end(`still loading after ${LOAD_TIMEOUT_MS / 1000} s`), LOAD_TIMEOUT_MS)
    let directory: string | undefined
    try {
      directory = mkdtempSync(join(tmpdir(), 'millpond-host-'))
      const file = join(directory, 'app.mjs')
      writeFileSync(file, bundle, { mode: 0o600 })
      await this.#control.call('load', file)
    } catch (cause) {
      const reason = `the code does not load: ${messageOf(cause)}`
      this.end(reason)
      throw new Error(reason, { cause })
    } finally {
      clearTimeout(timer)
      if (directory !== undefined) rmSync(directory, { recursive: true, force: true })
    }
  }
}
