/** Checks of schemas, and of the names of signals and steps. */

import { invalidField } from '../base/errors.js'
import type { StandardSchema } from './schema.js'
import type { SignalSchemas } from './step-types.js'

/** The server's limit. */
export const NAME_BYTES_MAX = 255

/** Returns the schema of a signal, and refuses a name that a task with signals does not declare. */
export function declaredSchema(signals: SignalSchemas | undefined, name: string): StandardSchema | undefined {
  if (!signals || Object.hasOwn(signals, name)) return signals?.[name]
  throw invalidField('name', name, `one of the task's signals: ${Object.keys(signals).join(', ')}`)
}

export function checkSchema(field: string, schema: StandardSchema): void {
  if (typeof schema?.['~standard']?.validate !== 'function') {
    throw invalidField(field, schema, 'a Standard Schema, such as one of zod, Valibot or ArkType')
  }
}

export function checkName(name: unknown): void {
  if (
    typeof name === 'string' &&
    /^[^\p{Cc}\p{Surrogate}]+$/u.test(name) &&
    new TextEncoder().encode(name).length <= NAME_BYTES_MAX
  )
    return
  throw invalidField('name', name, `1 to ${NAME_BYTES_MAX} bytes without control characters`, NAME_BYTES_MAX)
}
