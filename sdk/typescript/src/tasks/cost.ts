/** The task options `limit`, `cost` and `defaultCost`. */

import { checkInteger, invalidField, messageOf, MillpondError } from '../base/errors.js'
import { COST_MAX } from '../wire/request-limits.js'

export type Cost<Input = unknown> = (input: Input) => number

// eslint-disable-next-line @typescript-eslint/no-explicit-any -- `task` checks the input wherever it is known.
export type UncheckedInput = any

export interface CostOptions {
  /** The limit that the task shares with others, from `Millpond.limit`, or its name. Default: none. */
  limit?: { name: string; options: { max: number } | undefined } | string | null
  /**
   * Returns what a job uses of `limit`, which is rounded up. The sender calls it with the input as the handler will
   * receive it, unless the send has its own `cost`. It runs before middleware and the codec. Default: `defaultCost`.
   */
  cost?: Cost<UncheckedInput>
  /** The cost of a job that was sent without one, such as from SQL or by `publish`: 0 to 10^12. Default: 1. */
  defaultCost?: number
}

export function checkCostOptions({ limit, cost, defaultCost }: CostOptions): void {
  if (cost !== undefined && typeof cost !== 'function') {
    throw invalidField('cost', cost, 'a function of the input; pass a fixed cost as defaultCost')
  }
  if (defaultCost !== undefined) checkInteger('defaultCost', defaultCost, 0, COST_MAX)
  for (const [field, value] of Object.entries({ cost, defaultCost })) {
    if (value !== undefined && !limit) throw invalidField(field, value, 'none, because the task has no limit')
  }
}

/** Calls a task's `cost`. With `hidesValues`, its errors quote nothing that can come from the input. */
export function costOf(cost: Cost, input: unknown, wording: { subject: string; hidesValues: boolean }): number {
  const { subject, hidesValues } = wording
  let value: unknown
  try {
    value = cost(input)
  } catch (cause) {
    const message = `cost threw for ${subject}`
    if (hidesValues) throw new MillpondError('invalid_field', message, { field: 'cost' })
    throw new MillpondError('invalid_field', `${message}: ${messageOf(cause)}`, { field: 'cost', cause })
  }
  if (typeof value === 'number' && value >= 0 && value <= COST_MAX) return Math.ceil(value)
  const shown = hidesValues && typeof value === 'string' ? '[hidden]' : value
  throw invalidField('cost', shown, `a number from 0 to ${COST_MAX} for ${subject}`, COST_MAX)
}
