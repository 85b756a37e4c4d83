/**
 * Building blocks for argument checks. Failures are `AssertionError`s with pg-boss's messages, because
 * applications match on both.
 */

import assert from 'node:assert'

export type Test = (value: unknown) => boolean

/** A test for one option, and the message for a value that fails it. */
export type Rule = [option: string, test: Test, message: string]

export const INT32_MAX = 2 ** 31 - 1

export const isBoolean: Test = (value) => typeof value === 'boolean'
export { isObject } from '../../base/errors.js'
export const isText = (value: unknown): value is string => typeof value === 'string' && value !== ''
export const isDate = (value: unknown): value is Date => value instanceof Date && !Number.isNaN(value.getTime())

/** Accepts numeric strings too, as pg-boss does for options that often come from environment variables. */
export const between =
  (min: number, max = Infinity): Test =>
  (value) =>
    (typeof value === 'number' || isText(value)) && Number(value) >= min && Number(value) <= max

export const integer =
  (min = -Infinity, max = Infinity): Test =>
  (value) =>
    Number.isInteger(value) && between(min, max)(value)

export const oneOf =
  (values: readonly unknown[]): Test =>
  (value) =>
    values.includes(value)

export const orNull =
  (test: Test): Test =>
  (value) =>
    value === null || test(value)

export const booleanRule = (option: string): Rule => [option, isBoolean, `${option} must be a boolean`]

const deprecations = new Set<string>()

/** Emits each deprecation warning once per process. */
export function deprecate(code: string, message: string): void {
  if (deprecations.has(message)) return
  deprecations.add(message)
  process.emitWarning(message, 'DeprecationWarning', code)
}

/** Applies the rules to the options that are set. */
export function check(options: object, rules: readonly Rule[], prefix = ''): void {
  for (const [option, test, message] of rules) {
    const value = (options as Record<string, unknown>)[option]
    if (value !== undefined && !test(value)) assert.fail(prefix + message)
  }
}
