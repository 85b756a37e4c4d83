/** The arguments that `Millpond.task`, `Millpond.workflow` and `Task.implement` share. */

import { invalidField } from '../base/errors.js'
import type { InputOf, OutputOf, StandardSchema } from '../wire/schema.js'
import type { Cost } from './cost.js'
import type { FailureTask } from './options.js'

export type WithSchema<Options, Schema extends StandardSchema, Signals> = {
  schema: Schema
  signals?: Signals
  onFailure?: FailureTask<InputOf<Schema>>
  cost?: Cost<OutputOf<Schema>>
} & Omit<Options, 'schema' | 'signals' | 'onFailure' | 'cost'>

export type WithoutSchema<Options, Input, Signals, CostInput> = Omit<Options, 'signals' | 'onFailure' | 'cost'> & {
  schema?: undefined
  signals?: Signals
  // `Input` is `void` until the compiler has reached a handler whose `job` has no annotation.
  onFailure?: FailureTask<[Input] extends [void] ? never : Input>
  cost?: Cost<[CostInput][CostInput extends unknown ? 0 : never]>
}

/** @internal Returns the arguments after the name, of which the options can be left out. */
export function optionsAndHandler<Options>(second: unknown, third: unknown) {
  if (typeof second === 'function' && third !== undefined) {
    throw invalidField('options', second, 'an object, before the handler')
  }
  const given = typeof second === 'function' ? [{}, second] : [second, third]
  return given as [Options, ((...args: unknown[]) => unknown) | undefined]
}
