/** `env.BINDING`. It checks and serializes messages when it is called, and the main thread sends them. */

import { MillpondError } from '../../../base/errors.js'
import type { Producer } from '../../api.js'
import { QueueLimitError, type ContentType, type Queue } from '../../index.js'
import type { HostMethods } from '../protocol.js'
import { ENCODERS, type EncodedBody } from './bodies.js'
import { checkDelay, fieldsOf, invalid } from './options.js'

const BODY_BYTES_MAX = 128 * 1024
const BATCH_BYTES_MAX = 256 * 1024
const BATCH_MESSAGES_MAX = 100
const SEND_OPTIONS = ['delaySeconds', 'contentType']

export function createBinding(producer: Producer, send: HostMethods['send']): Queue {
  async function post(messages: EncodedBody[]): Promise<string[]> {
    const result = await send({
      queue: producer.queue,
      messages: `[${messages.map(({ json }) => json).join()}]`
    })
    if ('ids' in result) return result.ids
    const { code, message, ...details } = result.error
    throw code === 'queue_ops_cap' ? new QueueLimitError(message) : new MillpondError(code, message, details)
  }

  return {
    async send(body, options) {
      const fields = { ...fieldsOf('options', options, SEND_OPTIONS), body }
      const [id] = await post([encode(fields, producer.delay, 'body', 'options')])
      return id as string
    },
    async sendBatch(messages, options) {
      const seconds = checkDelay('options', fieldsOf('options', options, ['delaySeconds']).delaySeconds)
      return await post(encodeBatch(messages, seconds === undefined ? producer.delay : `${seconds}s`))
    }
  }
}

function encodeBatch(messages: Iterable<unknown>, defaultDelay: string | undefined): EncodedBody[] {
  if (typeof messages !== 'object' || typeof messages?.[Symbol.iterator] !== 'function')
    throw invalid('messages', messages, 'an array or another iterable')
  const encoded: EncodedBody[] = []
  for (const message of messages) {
    if (encoded.length === BATCH_MESSAGES_MAX) {
      const count = Array.isArray(messages) ? messages.length : `more than ${BATCH_MESSAGES_MAX}`
      throw new TypeError(`messages has ${count} entries, limit ${BATCH_MESSAGES_MAX}`)
    }
    const field = `messages[${encoded.length}]`
    encoded.push(encode(fieldsOf(field, message, ['body', ...SEND_OPTIONS]), defaultDelay, `${field}.body`, field))
  }
  if (encoded.length === 0) throw new TypeError(`messages is empty, expected 1 to ${BATCH_MESSAGES_MAX} entries`)
  const total = encoded.reduce((sum, { bytes }) => sum + bytes, 0)
  if (total > BATCH_BYTES_MAX) throw new TypeError(`messages is ${total} bytes in total, limit ${BATCH_BYTES_MAX}`)
  return encoded
}

/** Returns a message of the request. `bodyField` and `optionsField` are the names to use in errors. */
function encode(
  { body, contentType = 'json', delaySeconds }: Record<string, unknown>,
  defaultDelay: string | undefined,
  bodyField: string,
  optionsField: string
): EncodedBody {
  if (body === undefined) throw invalid(bodyField, body, 'a value')
  if (typeof contentType !== 'string' || !Object.hasOwn(ENCODERS, contentType))
    throw invalid(`${optionsField}.contentType`, contentType, '"json", "text", "bytes" or "v8"')
  const seconds = checkDelay(optionsField, delaySeconds)
  const delay = seconds === undefined ? defaultDelay : `${seconds}s`
  const { json, bytes } = ENCODERS[contentType as ContentType](bodyField, body)
  if (bytes > BODY_BYTES_MAX) throw new TypeError(`${bodyField} is ${bytes} bytes, limit ${BODY_BYTES_MAX}`)
  return { json: `{"${contentType}":${json}${delay === undefined ? '' : `,"delay":"${delay}"`}}`, bytes }
}
