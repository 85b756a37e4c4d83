/** The calls under `/v1/app` and `/v1/apps`, with the HTTP API's field names. Durations are strings such as `"1.5s"`. */

import { now } from '../base/clock.js'
import { MillpondError } from '../base/errors.js'
import { retryKey } from '../base/ids.js'
import type { Connection, RequestOptions } from '../http/connection.js'
import { decode } from '../http/response.js'
import { TRY_TIMEOUT_MS } from '../http/retry.js'
import { segment } from '../wire/paths.js'
import { Watchers } from '../worker/watcher.js'

export interface Producer {
  binding: string
  queue: string
  /** The binding's default delay, which the host applies. */
  delay?: string
}

export interface Consumer {
  queue: string
  max_batch_size: number
  max_batch_timeout: string
  max_retries: number
  max_concurrency: number
  dead_letter_queue?: string
  retry_delay?: string
  retention?: string
}

/** A consumer in a deploy. The server fills in the defaults. */
export type ConsumerInput = Pick<Consumer, 'queue'> & Partial<Consumer>

export interface Deployment {
  name: string
  /** One ES module. */
  bundle: string
  vars?: Record<string, unknown>
  producers?: Producer[]
  consumers?: ConsumerInput[]
  /** Allows replacing a primary app that has another name. */
  replace?: boolean
  validate_only?: boolean
}

export interface Version {
  version: number
  name: string
  create_time: string
  digest: string
  bundle_bytes: number
  current: boolean
  /** Absent for the primary app. */
  shared?: true
  producers: Producer[]
  consumers: Consumer[]
}

export type AppIdentity = Pick<Version, 'name' | 'shared'>

export interface VersionWithCode extends Version {
  bundle: string
  vars?: Record<string, unknown>
}

export type Outcome = 'ok' | 'failed' | 'timeout' | 'error' | 'lost' | 'skipped'

export interface Batch {
  queue: string
  batch: number
  acked: number
}

export interface App {
  /** Absent before the first deploy. */
  version?: Version
}

/** A leased message. It has one body field, or `data_url` and `data_kind` if its payload is over 256 KiB. */
export interface LeasedMessage {
  id: string
  send_time: string
  attempts: number
  json?: unknown
  text?: string
  /** Base64. */
  bytes?: string
  /** Base64. */
  v8?: string
  data_url?: string
  data_kind?: 'json' | 'text' | 'bytes'
}

export interface LeasedBatch {
  batch: Batch & { lease_generation: string }
  /** The maximum run time of the handler. */
  timeout: string
  messages: LeasedMessage[]
}

export type LeaseResponse = (LeasedBatch | { batch?: undefined }) & {
  /** 0 if nothing is deployed. */
  current_version: number
  /** The whole response as JSON text. */
  text: string
  /** The monotonic time at which the request was sent. */
  sentAt: number
  /** The monotonic time at which the server's wait had ended. It is `sentAt` for a request that does not wait. */
  waitedUntil: number
}

export interface Settlement {
  /** Decides the messages that are in neither list. */
  outcome: Outcome
  reason?: string
  acks?: string[]
  retries?: { id: string; delay?: string }[]
}

type ReadOptions = Pick<RequestOptions, 'signal' | 'retry'>

export class AppApi {
  readonly watchers: Watchers
  readonly connection: Connection

  constructor(connection: Connection) {
    this.connection = connection
    this.watchers = new Watchers(connection)
  }

  /** Returns the current version of the primary app and the state of its queues. */
  get(options?: ReadOptions): Promise<App> {
    return this.connection.request('GET', '/app', options)
  }

  /** Returns the current version of each app, the primary one first. */
  async list(options?: ReadOptions): Promise<Version[]> {
    try {
      return (await this.connection.request<{ apps: Version[] }>('GET', '/apps', options)).apps
    } catch (error) {
      // A proxy that allows only the routes of an older server returns 403.
      if (!isUnknownRoute(error) && !(error instanceof MillpondError && error.status === 403)) throw error
      const { version } = await this.get(options)
      return version ? [version] : []
    }
  }

  /** Returns a list that includes this app if it is deployed. It takes one request if `shared` is right. */
  async listWith({ name, shared }: AppIdentity, options?: ReadOptions): Promise<Version[]> {
    const primary = shared ? undefined : (await this.get(options)).version
    return primary?.name === name ? [primary] : this.list(options)
  }

  /** Updates the app of this name, or else adds a shared app. */
  async deployShared(deployment: Omit<Deployment, 'replace'>): Promise<Version> {
    try {
      return await this.connection.request('POST', '/apps:deploy', { body: deployment, idempotent: true })
    } catch (cause) {
      if (!isUnknownRoute(cause)) throw cause
      throw new Error('this server has no shared apps; upgrade it, or select another --environment', { cause })
    }
  }

  /** Removes an app and its versions. Its queues and messages stay. */
  async remove(name: string): Promise<void> {
    await this.connection.request('POST', '/apps:remove', { body: { name } })
  }

  /** Stores a version of the primary app and makes it current. Deploying the current version again returns it. */
  deploy(deployment: Deployment): Promise<Version> {
    return this.connection.request('POST', '/app:deploy', { body: deployment, idempotent: true })
  }

  rollback(version: number): Promise<Version> {
    return this.connection.request('POST', '/app:rollback', { body: { version }, idempotent: true })
  }

  version(version: number, signal?: AbortSignal): Promise<VersionWithCode> {
    return this.connection.request('GET', `/app/versions/${version}`, { signal })
  }

  /** Sends messages in one commit and returns their IDs. `messages` is the JSON text of the request's array. */
  async send(queue: string, messages: string): Promise<string[]> {
    const request = { json: `{"messages":${messages}}`, idempotencyKey: retryKey() }
    const path = `${queuePath(queue)}:send`
    return (await this.connection.request<{ message_ids: string[] }>('POST', path, request)).message_ids
  }

  /** Leases a batch. It waits up to `wait` for one, unless `version` is not the current one. */
  async lease(queue: string, version: number, wait: string, signal?: AbortSignal): Promise<LeaseResponse> {
    const sentAt = now()
    const waitMs = parseFloat(wait) * 1000
    const deadline = this.connection.deadline() + waitMs
    const request = { body: { version, wait }, raw: true, signal, deadline, retry: false }
    const path = `${queuePath(queue)}:lease`
    const body = await this.connection.request<Buffer>('POST', path, request)
    const lease = decode({ status: 200, body }, { method: 'POST', path }) as LeaseResponse
    const waitedUntil = Math.min(sentAt + waitMs, now())
    return { ...lease, text: body.toString(), sentAt, waitedUntil }
  }

  download(dataUrl: string, signal?: AbortSignal): Promise<Buffer> {
    return this.connection.download(dataUrl, signal)
  }

  /** Tries once. It is safe to repeat. */
  settle(batch: LeasedBatch['batch'], settlement: Settlement): Promise<Batch> {
    const path = `${queuePath(batch.queue)}/batches/${batch.batch}:settle`
    const body = { lease_generation: batch.lease_generation, ...settlement }
    return this.connection.request('POST', path, { body, retry: false, deadline: now() + TRY_TIMEOUT_MS })
  }
}

function isUnknownRoute(error: unknown): boolean {
  if (!(error instanceof MillpondError) || error.code === 'environment_not_found') return false
  return error.status === 404 || error.status === 405
}

function queuePath(queue: string): string {
  return `/app/queues/${segment('queue', queue)}`
}
