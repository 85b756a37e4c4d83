/** The edge client. Its calls share no I/O, so one client can serve all requests of an isolate. */

import type { ConnectOptions } from '../base/connect-options.js'
import { invalidField, refuseUnknown } from '../base/errors.js'
import type { Codec } from '../codec/envelope.js'
import { enclosingCheck } from '../http/check-hook.js'
import { checkCodec, withCodec } from '../http/codec-connection.js'
import type { Method } from '../http/exchange.js'
import { FetchTransport } from '../http/fetch-transport.js'
import { HttpConnection, type Connection, type RequestOptions } from '../http/http-connection.js'
import { checkApiKey, checkConnectOptions, checkFetchable, parseUrl } from '../http/options.js'
import type { Cost } from '../tasks/cost.js'
import type { Limit, LimitDeclaration } from '../tasks/limit.js'
import { SenderQueues } from '../tasks/sender-queues.js'
import { checkDeclaredName, SENDER_OPTIONS, sendSettingsOf, type SendSettings } from '../tasks/sending.js'
import type { InputOf, OutputOf, StandardSchema } from '../wire/schema.js'
import type { SignalSchemas } from '../wire/step-types.js'
import { Task, type TaskOptions } from './task.js'

const CLIENT_OPTIONS = ['url', 'apiKey', 'environment', 'requestTimeoutMs', 'onWarning', 'codec']

export interface ClientOptions extends Pick<ConnectOptions, 'environment' | 'requestTimeoutMs'> {
  /** A running server's `http://` or `https://` URL. */
  url: string
  /** Access key. Default: none. */
  apiKey?: string
  /** Encodes inputs, results, step results, signals, progress and chunks, for example to encrypt them. Default: none. */
  codec?: Codec
  /** Called when a declared option does not apply, and when a large integer is rounded. Default: `console.warn`. */
  onWarning?: ConnectOptions['onWarning']
}

/** Drops its writes during a check of waiting jobs. */
class EdgeConnection extends HttpConnection {
  override request<T>(method: Method, path: string, options?: RequestOptions): Promise<T> {
    return enclosingCheck()?.intercept<T>(method, path) ?? super.request(method, path, options)
  }
}

export class Millpond {
  readonly #connection: Connection
  readonly #settings = new Map<string, SendSettings>()
  readonly #queues: SenderQueues

  /** Returns a client without sending a request. It holds no connection, so it needs no closing. */
  constructor(options: ClientOptions) {
    refuseUnknown(options ?? {}, CLIENT_OPTIONS)
    checkFetchable(options?.url)
    checkConnectOptions(options)
    checkApiKey(options.apiKey)
    checkCodec(options.codec)
    const { origin, pathname } = parseUrl(options.url)
    const onWarning = options.onWarning ?? ((message: string) => console.warn(message))
    const base = pathname.replace(/\/+$/, '')
    const settings = { ...options, onWarning }
    this.#connection = withCodec(new EdgeConnection(new FetchTransport(origin), base, settings), settings)
    this.#queues = new SenderQueues(this.#connection, (name) => this.#settings.get(name))
  }

  /**
   * Declares a rate, a concurrency or both for tasks to share. It sends no request: the first send creates it if it is missing.
   * Without options, it only returns the handle.
   */
  limit(name: string, options?: LimitDeclaration): Limit {
    if (options === undefined) return this.#queues.limits.get(name) ?? this.#queues.newLimit(name)
    const limit = this.#queues.newLimit(name, options)
    this.#queues.limits.set(name, limit)
    return limit
  }

  /** Declares a task that another process works. It sends no request. */
  task<Schema extends StandardSchema, Output = unknown, Signals extends SignalSchemas = SignalSchemas>(
    name: string,
    options: Omit<TaskOptions, 'schema' | 'signals' | 'cost'> & {
      schema: Schema
      signals?: Signals
      cost?: Cost<OutputOf<Schema>>
    }
  ): Task<InputOf<Schema>, Output, Signals>
  task<Input = void, Output = unknown, Signals extends SignalSchemas = SignalSchemas>(
    name: string,
    options?: Omit<TaskOptions, 'signals' | 'cost'> & { schema?: undefined; signals?: Signals; cost?: Cost<Input> }
  ): Task<Input, Output, Signals>
  task(name: string, options: TaskOptions = {}, handler?: unknown): unknown {
    checkDeclaredName(name)
    if (typeof options === 'function' || handler !== undefined) {
      throw invalidField('handler', handler ?? options, 'none, because millpond/edge runs no workers')
    }
    refuseUnknown(options, SENDER_OPTIONS)
    const settings = sendSettingsOf(options)
    this.#settings.set(name, settings)
    return new Task(this.#connection, this.#queues, name, settings)
  }
}
