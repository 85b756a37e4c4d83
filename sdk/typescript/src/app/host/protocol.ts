/** The calls between the host and the threads that run a Workers-style app. */

import type { ErrorDetails } from '../../base/errors.js'
import type { Producer, Settlement } from '../api.js'
import type { Database } from '../dev-socket.js'
import type { Manifest } from '../manifest.js'
import type { RequestHead } from './http/body.js'

export interface RuntimeSettings {
  vars: Record<string, unknown>
  producers: Producer[]
  /** The values of `.dev.vars` or `--secrets-file`. */
  secrets: Record<string, string>
  manifest: Manifest
  database: Database | undefined
}

export interface Occurrence {
  cron: string
  scheduledTime: number
}

export interface BatchInput {
  /** The lease response as JSON text, which takes less CPU time to parse again than its values take to clone. */
  lease: string
  /** The payloads that have a `data_url`, by message ID. */
  downloads: Map<string, ArrayBuffer>
  /** The memory of the batch's `Decisions`. */
  decisions: SharedArrayBuffer
}

export type Ending = Pick<Settlement, 'outcome' | 'reason'>

export interface RuntimeMethods {
  /** Resolves when the response has ended and the `waitUntil` promises have settled, or are overdue after 30 s. */
  fetch(head: RequestHead): Promise<'settled' | 'overdue'>
  /** Resolves when the `waitUntil` promises that are now overdue have settled. */
  overdueSettled(): Promise<void>
  queue(input: BatchInput): Promise<Ending>
  /** Resolves with the reason if the run failed. */
  scheduled(occurrence: Occurrence): Promise<string | undefined>
  /** Returns the names of the handlers that the app has. */
  handlers(): string[]
}

export type SendResult = { ids: string[] } | { error: { code: string; message: string } & ErrorDetails }

export interface HostMethods {
  /** `messages` is the JSON text of the request's array. */
  send(request: { queue: string; messages: string }): Promise<SendResult>
  /** Reports a value of the host's environment that the app has read from `env`, so that it is redacted. */
  secretRead(value: string): void
}
