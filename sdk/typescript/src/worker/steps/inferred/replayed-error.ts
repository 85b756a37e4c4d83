/** Copies what a step throws, and restores it by its class names, so that `catch` decides alike in every run. */

import { types } from 'node:util'

import { isObject, MillpondError, TerminalError } from '../../../base/errors.js'
import { errorsIn, fieldOf, isError, redact, REDACTED } from '../../../base/stored-error.js'
import { RetryAfterError, SnoozeError } from '../../delays.js'
import type { Failure } from '../call.js'
import type { StepRunner } from '../runner.js'
import { isPlain, mapValues, restore, snapshot } from '../snapshot.js'
import type { ErrorClass, Journal, StoredStep } from '../types.js'
import { adoptClassLater } from './late-class.js'
import { className, inheritedNames, onRead, prototypesOf } from './losses.js'

/** The field with the names of an error's classes, its own first. */
const CLASSES = '$classes'
/** Marks an error whose constructor does not inherit from `Error`. Only the option `errors` can restore its class. */
const UNRELATED = '$unrelated'
const DEPTH_MAX = 8
/** In characters. The error of an HTTP client can reach its sockets, so each of its fields has a share of its own. */
const FIELD_LENGTH_MAX = 16_000
const ERROR_LENGTH_MAX = 128_000
const HIDDEN_FIELDS = ['name', 'message', 'stack', 'cause', 'schemaIssues']

const STANDARD = [
  Error,
  AggregateError,
  DOMException,
  EvalError,
  RangeError,
  ReferenceError,
  SyntaxError,
  TypeError,
  URIError
]
const BUILT_IN = prototypesByName([...STANDARD, MillpondError, TerminalError, RetryAfterError, SnoozeError])

/** By `classKey`: the prototypes of what steps have thrown in this process, and the classes already warned about. */
const learned = new Map<string, object>()
const reported = new Set<string>()

/** Returns a bounded copy of what was thrown, without credentials. */
export function errorSnapshot(thrown: unknown): unknown {
  const ancestors: unknown[] = []
  let total = 0
  let limit = FIELD_LENGTH_MAX
  const copy = (value: unknown, isInInstance: boolean): unknown => {
    if (typeof value === 'function' || typeof value === 'symbol') return undefined
    if (typeof value === 'string') {
      const text = value.slice(0, FIELD_LENGTH_MAX)
      total += text.length
      return text
    }
    if (!isObject(value) || types.isDate(value)) return value
    if (Buffer.isBuffer(value) && !isInInstance)
      return { latin1: copy(value.toString('latin1', 0, FIELD_LENGTH_MAX), true), [CLASSES]: ['Buffer'] }
    if (ancestors.length === DEPTH_MAX || ancestors.includes(value) || ArrayBuffer.isView(value)) return undefined
    if (value[Symbol.toStringTag as never] === 'Headers')
      return { ...Object.fromEntries(value as unknown as Headers), [CLASSES]: ['Headers'] }
    if (types.isSet(value) || types.isMap(value))
      return { items: copy([...value], true), [CLASSES]: [types.isSet(value) ? 'Set' : 'Map'] }
    const isInstance = !isPlain(value) && !isError(value)
    if (isInstance && isInInstance) return undefined
    const entries: [string, unknown][] = []
    ancestors.push(value)
    for (const [name, field] of fieldsOf(value)) {
      if (ancestors.length === 1) limit = Math.min(total + FIELD_LENGTH_MAX, ERROR_LENGTH_MAX)
      if (total >= limit) break
      total += name.length + 1
      const item = copy(field, isInInstance || isInstance)
      if (item !== undefined || Array.isArray(value)) entries.push([name, item])
    }
    ancestors.pop()
    if (isError(value) || (isInstance && value === thrown)) entries.push([CLASSES, prototypesOf(value).map(className)])
    if (value === thrown && !isPlain(value) && !Object.prototype.isPrototypeOf.call(Error, value.constructor))
      entries.push([UNRELATED, true])
    return Array.isArray(value) ? entries.map(([, item]) => item) : Object.fromEntries(entries)
  }
  try {
    return redact(snapshot(copy(thrown, false)), { keepsCursors: true })
  } catch {
    // A proxy threw.
    return undefined
  }
}

/** Returns an object's fields: primitives first, and instances such as sockets last, in case not all of them fit. */
function fieldsOf(value: object): [string, unknown][] {
  if (Array.isArray(value)) return Object.entries(value)
  const own = isError(value) ? ['name', 'message', ...Object.getOwnPropertyNames(value)] : Object.keys(value)
  const isPublic = (name: string) => isPlain(value) || isError(value) || !name.startsWith('_')
  const names = [...new Set([...own, ...inheritedNames(value)])].filter(isPublic)
  const weight = (field: unknown) => (isObject(field) ? (isPlain(field) || isError(field) ? 1 : 2) : 0)
  return names
    .map((name): [string, unknown] => [name, fieldOf(value, name)])
    .sort(([, a], [, b]) => weight(a) - weight(b))
}

/** Remembers the classes of an error and its causes, so that this process can restore them without a declaration. */
export function learnClasses(journal: Journal, error: unknown): void {
  for (const each of errorsIn(error).filter(isObject)) {
    learned.set(classKey(journal, prototypesOf(each).map(className)), Object.getPrototypeOf(each) as object)
  }
}

/** Rebuilds a step's error from its snapshot, or from the displayed `error` if another SDK has stored the failure. */
export function restoreError({ journal, settings }: StepRunner, label: string, step: StoredStep): Failure {
  const thrown = step.replay?.thrown
  const declared = prototypesByName(settings.errors ?? [])
  let hasClass = true
  const revive = (value: unknown): unknown => {
    if (!isObject(value) || types.isDate(value)) return value
    const copy = mapValues(value, revive) as Record<string, unknown>
    delete copy[UNRELATED]
    const { [CLASSES]: classes, ...fields } = copy
    if (!Array.isArray(classes)) return watchRedacted(journal, label, copy)
    if (classes[0] === 'Headers') return new Headers(fields as Record<string, string>)
    if (classes[0] === 'Buffer') return Buffer.from(String(fields.latin1), 'latin1')
    if (classes[0] === 'Set') return new Set(fields.items as unknown[])
    if (classes[0] === 'Map') return new Map((fields.items as [unknown, unknown][] | undefined)?.filter(Array.isArray))
    const known = (classes as string[]).map((name) => declared.get(name) ?? BUILT_IN.get(name))
    const exact = known[0] ?? learned.get(classKey(journal, classes))
    hasClass &&= exact !== undefined
    const error = createError(exact ?? known.find(Boolean) ?? Error.prototype, fields)
    if (!exact) adoptClassLater(error, classes as string[])
    return watchRedacted(journal, label, error)
  }
  const plain = thrown === undefined ? { ...(step.error as object), [CLASSES]: ['Error'] } : restore(thrown)
  const classes = (fieldOf(plain, CLASSES) ?? ['Error']) as [string, ...string[]]
  const isDeclared = BUILT_IN.has(classes[0]) || classes.some((name) => declared.has(name) && !BUILT_IN.has(name))
  const key = classKey(journal, classes)
  if (!isDeclared && fieldOf(plain, UNRELATED) && !reported.has(key)) {
    reported.add(key)
    const remedy = 'add it to the option errors, so that instanceof and its methods work in every process'
    journal.warn(`the stored error of ${label} has the undeclared class ${classes[0]}; ${remedy}`)
  }
  const error = revive(plain)
  return { error, replayed: { hasClass, retryCount: step.replay?.retryCount } }
}

/** Reports the use of a field that may only look like a credential, such as a cursor with an unusual name. */
function watchRedacted<Holder extends object>(journal: Journal, label: string, holder: Holder): Holder {
  for (const name of Array.isArray(holder) ? [] : Object.keys(holder)) {
    if (fieldOf(holder, name) !== REDACTED || !/token$/i.test(name)) continue
    onRead(holder, name, () => {
      journal.warn(`the field ${name} of the stored error of ${label} is redacted; return such a value from a step`)
      return REDACTED
    })
  }
  return holder
}

function classKey(journal: Journal, classes: unknown[]): string {
  return `${journal.job.queue} ${classes.join()}`
}

/** Creates an error without its constructor, whose parameters are unknown. Own fields replace its getters. */
function createError(prototype: object, fields: object): Error {
  const error = Object.setPrototypeOf(new Error(), prototype) as Error
  for (const [name, value] of Object.entries(fields)) {
    Object.defineProperty(error, name, {
      value,
      enumerable: !HIDDEN_FIELDS.includes(name),
      writable: true,
      configurable: true
    })
  }
  return error
}

function prototypesByName(classes: readonly ErrorClass[]): Map<string, object> {
  return new Map(classes.map((type) => [type.name, type.prototype as object]))
}
