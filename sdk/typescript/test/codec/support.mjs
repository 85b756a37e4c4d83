import { randomUUID } from 'node:crypto'
import { setImmediate } from 'node:timers/promises'

export const SECRET = 'planted-secret'

/** Returns a codec that never repeats its output, and whose concurrent calls end out of order. */
export function codecOf(key, { keepsOrder = false } = {}) {
  let calls = 0
  return {
    async encode(text) {
      for (let turns = keepsOrder ? 0 : 3 - (calls++ % 4); turns > 0; turns--) await setImmediate()
      if (text.includes('unencodable')) throw new Error('the key service is down')
      return `${key}.${randomUUID()}.${Buffer.from(text).toString('base64')}`
    },
    decode(encoded) {
      const [id, , body] = encoded.split('.')
      if (id !== key) throw new Error(`no key ${id}`)
      return Buffer.from(body, 'base64').toString()
    }
  }
}

/** Returns a Standard Schema. */
export function schemaOf(validate) {
  return { '~standard': { version: 1, validate } }
}
