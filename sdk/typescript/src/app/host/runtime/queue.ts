/** Calls the `queue` handler with one batch. */

import { messageOf } from '../../../base/errors.js'
import type { LeasedBatch, LeasedMessage } from '../../api.js'
import type { DelayOptions, ExportedHandler, Message, MessageBatch } from '../../index.js'
import { Decisions } from '../decisions.js'
import type { BatchInput, Ending } from '../protocol.js'
import { decodeBody } from './bodies.js'
import { runHandler } from './context.js'
import { retryDelay } from './options.js'

class DeliveredMessage implements Message {
  readonly id: string
  readonly timestamp: Date
  readonly body: unknown
  readonly attempts: number
  readonly #decisions: Decisions
  readonly #index: number

  constructor(leased: LeasedMessage, body: unknown, decisions: Decisions, index: number) {
    this.id = leased.id
    this.timestamp = new Date(leased.send_time)
    this.body = body
    this.attempts = leased.attempts
    this.#decisions = decisions
    this.#index = index
  }

  ack(): void {
    this.#decisions.ack(this.#index)
  }

  retry(options?: DelayOptions): void {
    this.#decisions.retry(this.#index, retryDelay(options))
  }
}

export async function runQueue(app: ExportedHandler, env: object, input: BatchInput): Promise<Ending> {
  if (typeof app.queue !== 'function') return { outcome: 'error', reason: 'the default export has no queue handler' }
  const decisions = new Decisions(input.decisions)
  decisions.start()
  const lease = JSON.parse(input.lease) as LeasedBatch
  const { messages, undecodable } = decode(lease, input.downloads, decisions)
  if (messages.length === 0) return { outcome: 'failed', reason: undecodable }

  const batch: MessageBatch = {
    queue: lease.batch.queue,
    messages,
    ackAll: () => decisions.ackAll(),
    retryAll: (options) => decisions.retryAll(retryDelay(options))
  }
  const failure = await runHandler((ctx) => app.queue?.(batch, env, ctx))
  decisions.close()
  return failure === undefined ? { outcome: 'ok', reason: undecodable } : { outcome: 'failed', reason: failure }
}

/** A message that cannot be decoded is retried, so that it is dead-lettered without holding up the others. */
function decode(lease: LeasedBatch, downloads: BatchInput['downloads'], decisions: Decisions) {
  const messages: Message[] = []
  let undecodable: string | undefined
  for (const [index, leased] of lease.messages.entries()) {
    try {
      messages.push(new DeliveredMessage(leased, decodeBody(leased, downloads.get(leased.id)), decisions, index))
    } catch (error) {
      decisions.retry(index)
      undecodable ??= `the body of message ${leased.id} cannot be decoded: ${messageOf(error)}`
    }
  }
  return { messages, undecodable }
}
