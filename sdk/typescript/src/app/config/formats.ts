/** What differs between runlot.json and Wrangler's files. */

import type { Consumer, Producer } from '../api.js'
import type { Table } from './table.js'

const RUNLOT_RETRIES_MAX = 10
const WRANGLER_RETRIES_MAX = 100
/** The server allows 100 deliveries. */
const SERVER_RETRIES_MAX = 99

export interface Format {
  /** The file's key for each field of the HTTP API. */
  producer: Record<keyof Producer, string>
  consumer: Record<Exclude<keyof Consumer, 'retention'>, string> & { retention?: string }
  /** Valid keys that have no effect here. */
  unusedProducerKeys: string[]
  unusedConsumerKeys: string[]
  /** Top-level keys that need no warning, besides those that are read. */
  silentKeys: string[]
  /** The key that selects a pull consumer. */
  typeKey?: string
  /** Returns a consumer's `max_retries`, or `undefined` for the default. */
  retries(consumer: Table, warnings: string[]): number | undefined
}

export const RUNLOT: Format = {
  producer: { binding: 'binding', queue: 'queue', delay: 'deliveryDelay' },
  consumer: {
    queue: 'queue',
    max_batch_size: 'maxBatchSize',
    max_batch_timeout: 'maxBatchTimeout',
    max_retries: 'maxRetries',
    max_concurrency: 'maxConcurrency',
    dead_letter_queue: 'deadLetterQueue',
    retry_delay: 'retryDelay',
    retention: 'retentionSeconds'
  },
  unusedProducerKeys: [],
  unusedConsumerKeys: [],
  silentKeys: ['$schema', 'database'],
  retries(consumer, warnings) {
    const retries = consumer.integer('maxRetries', 0, RUNLOT_RETRIES_MAX)
    if (retries !== 0 || consumer.has('deadLetterQueue')) return retries
    warnings.push(consumer.describe('maxRetries', 'is 0 without a deadLetterQueue, which means the default of 3'))
    return undefined
  }
}

export const WRANGLER: Format = {
  producer: { binding: 'binding', queue: 'queue', delay: 'delivery_delay' },
  consumer: {
    queue: 'queue',
    max_batch_size: 'max_batch_size',
    max_batch_timeout: 'max_batch_timeout',
    max_retries: 'max_retries',
    max_concurrency: 'max_concurrency',
    dead_letter_queue: 'dead_letter_queue',
    retry_delay: 'retry_delay'
  },
  unusedProducerKeys: ['remote'],
  unusedConsumerKeys: ['visibility_timeout_ms'],
  silentKeys: ['$schema', 'compatibility_date'],
  typeKey: 'type',
  retries(consumer, warnings) {
    const retries = consumer.integer('max_retries', 0, WRANGLER_RETRIES_MAX)
    if (retries === undefined || retries <= SERVER_RETRIES_MAX) return retries
    warnings.push(consumer.describe('max_retries', `is ${retries}; using the limit of ${SERVER_RETRIES_MAX}`))
    return SERVER_RETRIES_MAX
  }
}
