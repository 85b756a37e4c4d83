/** Copies what a step throws, and restores it by its class names, so that `catch` decides alike in every run. */

import { types } from 'node:util'

import { isObject } from '../../../base/errors.js'
import { fieldOf, isError, redact, REDACTED } from '../../../base/stored-error.js'
import type { Call, Failure } from '../call.js'
import { className, inheritedNames, onRead, prototypesOf, setField } from '../objects.js'
import type { StepRunner } from '../runner.js'
import { isPlain, mapValues, restore, snapshot } from '../snapshot.js'
import type { StepSettings, StoredStep } from '../types.js'
import { classKey, createError, identify, isDeclared, type StoredClass } from './error-classes.js'

/** The field with the names of an error's classes, its own first. */
const CLASSES = '$classes'
/** Marks an error whose constructor does not inherit from `Error`. Only the option `errors` can restore its class. */
const UNRELATED = '$unrelated'
/** The field with an error's `Extras`. */
const EXTRAS = '$extras'
const DEPTH_MAX = 8
/** In characters. The error of an HTTP client can reach its sockets, so each of its fields has a share of its own. */
const FIELD_LENGTH_MAX = 16_000
const ERROR_LENGTH_MAX = 128_000
/** A list of plain data is whole up to this total, since a loop would not notice that it was cut. */
const LIST_LENGTH_MAX = 400_000
const HIDDEN_FIELDS = ['name', 'message', 'stack', 'cause', 'schemaIssues']

/** What an error has besides its fields and the names of its classes. */
interface Extras extends Partial<Omit<StoredClass, 'names'>> {
  /** The registered symbols with which libraries mark their errors, and their values. */
  markers?: [string, unknown][] | undefined
  hasCutList?: true | undefined
}

/** By `classKey`, the classes already warned about. */
const reported = new Set<string>()

/** Returns a bounded copy of what was thrown, without credentials. */
export function errorSnapshot(thrown: unknown, settings: StepSettings): unknown {
  const ancestors: unknown[] = []
  let total = 0
  let limit = FIELD_LENGTH_MAX
  let listLength = 0
  let hasCutList = false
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
    const before = { total, limit, listLength }
    const isList = Array.isArray(value) && !isInInstance
    ancestors.push(value)
    for (const [name, field] of fieldsOf(value)) {
      if (ancestors.length === 1) limit = Math.min(total + FIELD_LENGTH_MAX, ERROR_LENGTH_MAX + listLength)
      if (isList) limit = LIST_LENGTH_MAX
      hasCutList ||= isList && total >= limit
      if (total >= limit) break
      total += name.length + 1
      const item = copy(field, isInInstance || isInstance)
      if (item !== undefined || Array.isArray(value)) entries.push([name, item])
    }
    ancestors.pop()
    if (isList) {
      // A list takes nothing from the shares of the fields after it.
      listLength = before.listLength + total - before.total
      limit = before.limit + total - before.total
    }
    if (isError(value) || (isInstance && value === thrown)) {
      entries.push([CLASSES, prototypesOf(value).map(className)])
      const extras: Extras = {
        ...identify(value, settings),
        markers: markersOf(value),
        hasCutList: hasCutList || undefined
      }
      if (Object.values(extras).some(Boolean)) entries.push([EXTRAS, extras])
    }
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

function markersOf(error: object): Extras['markers'] {
  const markers = Object.getOwnPropertySymbols(error).flatMap((symbol): [string, unknown][] => {
    const key = Symbol.keyFor(symbol)
    const value: unknown = key === undefined ? undefined : Reflect.get(error, symbol)
    return key !== undefined && ['boolean', 'number', 'string'].includes(typeof value) ? [[key, value]] : []
  })
  return markers.length > 0 ? markers : undefined
}

/** Rebuilds a step's error from its snapshot, or from the displayed `error` if another SDK has stored the failure. */
export function restoreError(runner: StepRunner, { name, label }: Call, step: StoredStep): Failure {
  const { journal, settings } = runner
  const thrown = step.replay?.thrown
  let hasClass = true
  const revive = (value: unknown): unknown => {
    if (!isObject(value) || types.isDate(value)) return value
    const copy = mapValues(value, revive) as Record<string, unknown>
    delete copy[UNRELATED]
    const { [CLASSES]: classes, [EXTRAS]: extras = {}, ...fields } = copy
    if (!Array.isArray(classes)) return watchRedacted(runner, label, copy)
    if (classes[0] === 'Headers') return new Headers(fields as Record<string, string>)
    if (classes[0] === 'Buffer') return Buffer.from(String(fields.latin1), 'latin1')
    if (classes[0] === 'Set') return new Set(fields.items as unknown[])
    if (classes[0] === 'Map') return new Map((fields.items as [unknown, unknown][] | undefined)?.filter(Array.isArray))
    const { key, declared, markers = [], hasCutList } = extras as Extras
    const { error, isExact } = createError(runner, name, { names: classes as string[], key, declared })
    hasClass &&= isExact
    for (const [field, item] of Object.entries(fields)) setField(error, field, item, !HIDDEN_FIELDS.includes(field))
    for (const [marker, item] of markers) setField(error, Symbol.for(marker), item)
    if (hasCutList)
      journal.flag(`a list in the stored error of ${label} is too long, and was cut; return it from a step`)
    return watchRedacted(runner, label, error)
  }
  const plain = thrown === undefined ? { ...(step.error as object), [CLASSES]: ['Error'] } : restore(thrown)
  const classes = (fieldOf(plain, CLASSES) ?? ['Error']) as [string, ...string[]]
  const key = classKey(journal, classes)
  const error = revive(plain)
  const hasKey = fieldOf(fieldOf(plain, EXTRAS), 'key') !== undefined
  if (!hasKey && !isDeclared(classes, settings) && fieldOf(plain, UNRELATED) && !reported.has(key)) {
    reported.add(key)
    const remedy = 'add it to the option errors, so that instanceof and its methods work in every process'
    journal.warn(`the stored error of ${label} has the undeclared class ${classes[0]}; ${remedy}`)
  }
  return { error, replayed: { hasClass, retryCount: step.replay?.retryCount } }
}

/** Reports the handler's use of a field that is redacted, since it then works with a placeholder. */
function watchRedacted<Holder extends object>(runner: StepRunner, label: string, holder: Holder): Holder {
  for (const name of Array.isArray(holder) ? [] : Object.keys(holder)) {
    if (fieldOf(holder, name) !== REDACTED) continue
    onRead(holder, name, () => {
      const problem = `the field ${name} of the stored error of ${label} is redacted`
      if (!runner.ending) runner.journal.flag(`${problem}; return such a value from a step`)
      return REDACTED
    })
  }
  return holder
}
