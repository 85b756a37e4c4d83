/** Validates the `queues` section and converts it to the declaration of the HTTP API. */

import type { ConsumerInput, Producer } from '../api.js'
import type { Format } from './formats.js'
import type { Table } from './table.js'

const ENTRIES_MAX = 100
const DAY_SECONDS = 86_400

export interface Queues {
  producers: Producer[]
  consumers: ConsumerInput[]
  /** The file's key for each field of a deploy request, such as `consumers[0].max_retries`. */
  keys: Map<string, string>
}

export function readQueues(section: Table, format: Format, vars: Table, warnings: string[]): Queues {
  section.refuseOtherKeys(['producers', 'consumers'])

  const producerTables = section.tables('producers', ENTRIES_MAX)
  const producers = producerTables.map((table) => readProducer(table, format, vars, warnings))
  refuseDuplicates(producerTables, 'binding', 'a unique binding')

  const allConsumers = section.tables('consumers', ENTRIES_MAX)
  const consumerTables = allConsumers.filter((table) => !isPull(table, format, warnings))
  const consumers = consumerTables.map((table) => readConsumer(table, format, warnings))
  refuseDuplicates(allConsumers, 'queue', 'one consumer per queue')
  consumerTables.forEach((table) => checkDeadLetterQueue(table, format, consumers, warnings))

  const keys = new Map([
    ...keysOf('producers', producerTables, format.producer),
    ...keysOf('consumers', consumerTables, format.consumer)
  ])
  return { producers, consumers, keys }
}

function readProducer(table: Table, format: Format, vars: Table, warnings: string[]): Producer {
  checkKeys(table, Object.values(format.producer), format.unusedProducerKeys, warnings)
  const binding = table.name('binding')
  if (Object.hasOwn(vars.values, binding)) throw table.invalid('binding', 'a name that is not in vars')
  const delay = table.duration(format.producer.delay, 0, DAY_SECONDS)
  return withoutUndefined({ binding, queue: table.queue('queue'), delay })
}

function isPull(table: Table, { typeKey }: Format, warnings: string[]): boolean {
  if (typeKey === undefined || !table.has(typeKey)) return false
  const type = table.string(typeKey, '"worker" or "http_pull"', (type) => /^(worker|http_pull)$/.test(type))
  if (type === 'worker') return false
  const queue = table.queue('queue')
  const text = `is "http_pull", so this consumer and its settings are not deployed; pull messages with POST /v1/queues/${queue}:lease`
  warnings.push(table.describe(typeKey, text))
  return true
}

function readConsumer(table: Table, format: Format, warnings: string[]): ConsumerInput {
  const keys = format.consumer
  const known = Object.values(keys).concat(format.typeKey ?? [])
  checkKeys(table, known, format.unusedConsumerKeys, warnings)
  return withoutUndefined({
    queue: table.queue('queue'),
    max_batch_size: table.integer(keys.max_batch_size, 1, 100),
    max_batch_timeout: table.duration(keys.max_batch_timeout, 0, 60),
    max_retries: format.retries(table, warnings),
    max_concurrency: table.integer(keys.max_concurrency, 1, 250),
    dead_letter_queue: table.has(keys.dead_letter_queue) ? table.queue(keys.dead_letter_queue) : undefined,
    retry_delay: table.duration(keys.retry_delay, 0, DAY_SECONDS),
    retention: keys.retention && table.duration(keys.retention, 60, 14 * DAY_SECONDS)
  })
}

/** An unknown key is an error, because a misspelled dead-letter queue would delete messages. */
function checkKeys(table: Table, known: string[], unused: string[], warnings: string[]): void {
  table.refuseOtherKeys([...known, ...unused])
  for (const key of table.otherKeys(known)) warnings.push(table.describe(key, 'is not used'))
}

function refuseDuplicates(tables: Table[], key: string, expected: string): void {
  for (const table of tables) {
    const first = tables.find((other) => other.values[key] === table.values[key]) ?? table
    if (first !== table) throw table.invalid(key, `${expected}, but ${first.path(key)} is the same`)
  }
}

function checkDeadLetterQueue(table: Table, format: Format, consumers: ConsumerInput[], warnings: string[]) {
  const key = format.consumer.dead_letter_queue
  const targets = new Map(consumers.map((consumer) => [consumer.queue, consumer.dead_letter_queue]))
  const queue = table.queue('queue')
  const chain = [queue]
  let next = targets.get(queue)
  for (; next !== undefined && !chain.includes(next); next = targets.get(next)) chain.push(next)
  if (next === queue) {
    throw table.invalid(key, `a queue that does not lead back to ${queue}: ${[...chain, queue].join(' → ')}`)
  }
  if (!table.has(key) && [...targets.values()].includes(queue)) {
    const text = `is not set, so a dead letter is deleted if it also uses up its retries in ${queue}`
    warnings.push(table.describe(key, text))
  }
}

function keysOf(list: string, tables: Table[], keys: Record<string, string>): [string, string][] {
  return tables.flatMap((table, index) =>
    Object.entries(keys).map(([field, key]): [string, string] => [`${list}[${index}].${field}`, table.path(key)])
  )
}

function withoutUndefined<T extends object>(object: T): T {
  return Object.fromEntries(Object.entries(object).filter(([, value]) => value !== undefined)) as T
}
