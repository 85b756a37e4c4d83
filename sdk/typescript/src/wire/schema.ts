/** A task's input: its JSON form, and its check by a Standard Schema validator. */

import { MillpondError } from '../base/errors.js'
import { encode } from '../base/exact-json.js'

const ISSUES_SHOWN = 5
const HIDDEN_ISSUES = "with a codec, the details are only in the error's schemaIssues"

/** A validator that implements https://standardschema.dev, such as a schema of zod, Valibot or ArkType. */
export interface StandardSchema<Input = unknown, Output = Input> {
  readonly '~standard': {
    readonly version: 1
    readonly validate: (value: unknown) => Verdict<Output> | Promise<Verdict<Output>>
    readonly types?: { readonly input: Input; readonly output: Output } | undefined
  }
}

type Verdict<Output> = { readonly value: Output; readonly issues?: undefined } | { readonly issues: readonly Issue[] }

interface Issue {
  readonly message: string
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined
}

export type InputOf<Schema extends StandardSchema> = NonNullable<Schema['~standard']['types']>['input']
export type OutputOf<Schema extends StandardSchema> = NonNullable<Schema['~standard']['types']>['output']

type JsonValue = string | number | boolean | null | readonly JsonValue[] | { readonly [key: string]: JsonValue }
type Dropped = symbol | ((...args: never[]) => unknown)
type JsonItem<T> = unknown extends T ? T : T extends undefined | Dropped ? null : Json<T>

/** The type of a value after `JSON.stringify` and `JSON.parse`. For example, a `Date` becomes a string. */
export type Json<T> = unknown extends T
  ? T
  : T extends JsonValue | void
    ? T
    : T extends { toJSON(): infer Replacement }
      ? Json<Replacement>
      : T extends bigint | Dropped
        ? never
        : T extends ReadonlyMap<unknown, unknown> | ReadonlySet<unknown>
          ? Record<string, never>
          : T extends readonly unknown[]
            ? { [Index in keyof T]: JsonItem<T[Index]> }
            : { [Key in keyof T as [T[Key]] extends [Dropped] ? KeptIfAny<T[Key], Key> : Key]: Json<T[Key]> }

type KeptIfAny<Value, Key> = unknown extends Value ? Key : never

/** Rejects a handler whose input type JSON cannot deliver. An input that is left out arrives as `null`. */
export type ArrivesAsJson<Input> = [Input] extends [void]
  ? unknown
  : [JsonItem<Input>] extends [Input]
    ? unknown
    : { error: 'the input arrives as JSON: use a type without Date, Map or undefined, or pass a schema' }

/** Returns the input as a worker will receive it. */
export function asJson(input: unknown): unknown {
  return JSON.parse(encode('input', input))
}

/** How an error describes the value that a schema refused. */
interface Wording {
  subject: string
  /** The start of each issue's path. Default: `input`. */
  field?: string
  /** Keeps the issues out of the message, because they can quote the value, and errors are stored unencoded. */
  hidesValues?: boolean
}

/** Returns the schema's output for a payload, at once if the schema is synchronous. */
export function parse(schema: StandardSchema, data: unknown, wording: Wording): unknown {
  const standard = schema['~standard']
  return andThen(standard.validate(data), (verdict) => {
    if (!verdict.issues) return verdict.value
    if (data !== null) throw invalidInput(verdict.issues, wording)
    // The server does not distinguish a missing payload from null.
    return andThen(standard.validate(undefined), (missing) => {
      if (missing.issues) throw invalidInput(verdict.issues, wording)
      return missing.value
    })
  })
}

export function isPromise<T>(value: T | Promise<T>): value is Promise<T> {
  // Under Jest, `instanceof` misses the promises of Node's own modules.
  return typeof (value as Partial<Promise<T>> | null | undefined)?.then === 'function'
}

function andThen<T>(value: T | Promise<T>, next: (value: T) => unknown): unknown {
  return isPromise(value) ? value.then(next) : next(value)
}

function invalidInput(
  issues: readonly Issue[],
  { subject, field: root = 'input', hidesValues }: Wording
): MillpondError {
  const pathOf = (issue?: Issue) =>
    Array.from(issue?.path ?? [], (part) => (typeof part === 'object' ? part.key : part)).reduce<string>(
      (path, key) => (typeof key === 'number' ? `${path}[${key}]` : `${path}.${String(key)}`),
      root
    )
  const schemaIssues = Array.from(issues, (issue) => ({ field: pathOf(issue), message: issue.message }))
  const shown = schemaIssues.slice(0, ISSUES_SHOWN).map(({ field, message }) => `${field}: ${message}`)
  if (issues.length > ISSUES_SHOWN) shown.push(`and ${issues.length - ISSUES_SHOWN} more`)
  const message = `${subject} does not match its schema: ${hidesValues ? HIDDEN_ISSUES : shown.join('; ')}`
  const error = new MillpondError('invalid_field', message, { field: hidesValues ? root : pathOf(issues[0]) })
  return Object.defineProperty(error, 'schemaIssues', { value: schemaIssues })
}
