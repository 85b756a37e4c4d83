/**
 * Finds the class of a task's replayed error: by its key in the option `errors`, or else by its name. A class that this
 * process has no other way to find comes from the handler's `instanceof`, or `catch` would take another path after a restart.
 */

import { isObject } from '../../../base/errors.js'
import { errorsIn } from '../../../base/stored-error.js'
import { refusal } from '../checks.js'
import { watchInstanceTests } from '../instance-tests.js'
import { blankError, BUILT_IN_ERRORS, className, prototypesOf } from '../objects.js'
import type { StepRunner } from '../runner.js'
import type { Journal, StepSettings } from '../types.js'

/** What is stored of an error's class. */
export interface StoredClass {
  /** The names of its classes, its own first. */
  names: string[]
  key: string | undefined
  /** The names of all declared classes at that time, in order. */
  declared: string[] | undefined
}

const MINIFIED_LENGTH_MAX = 3
const BUILT_IN = Object.values(BUILT_IN_ERRORS)

/** By `classKey`: the prototype of the latest such error that a step has thrown in this process. */
const learned = new Map<string, object>()

export function namesOf(prototype: object): string[] {
  return [prototype, ...prototypesOf(prototype)].map(className)
}

export function classKey(journal: Journal, names: string[]): string {
  return `${journal.job.queue} ${names.join()}`
}

/** Remembers the classes of an error and its causes, so that this process can restore them without a declaration. */
export function learnClasses(journal: Journal, error: unknown): void {
  for (const each of errorsIn(error).filter(isObject)) {
    learned.set(classKey(journal, prototypesOf(each).map(className)), Object.getPrototypeOf(each) as object)
  }
}

/** Returns the key of an error's own class, or else the names of the declared classes if it has one of them. */
export function identify(error: object, { errors = [], errorsByKey }: StepSettings): Omit<StoredClass, 'names'> {
  const chain = prototypesOf(error)
  const [key] = [...(errorsByKey ?? [])].find(([, type]) => type.prototype === chain[0]) ?? []
  const isDeclared = key === undefined && errors.some((type) => chain.includes(type.prototype as object))
  return { key, declared: isDeclared ? errors.map(({ name }) => name) : undefined }
}

/** Returns whether the option `errors` has one of these classes, or the first is built in. */
export function isDeclared(names: string[], { errors = [] }: StepSettings): boolean {
  const isBuiltIn = (name?: string) => BUILT_IN.some((type) => type.name === name)
  return isBuiltIn(names[0]) || errors.some(({ name }) => names.includes(name) && !isBuiltIn(name))
}

/** Creates an error without fields. `isExact` is false if it has only a base class for now. */
export function createError(runner: StepRunner, step: string, stored: StoredClass): { error: Error; isExact: boolean } {
  const { errors = [], errorsByKey } = runner.settings
  const keyed = errorsByKey?.get(stored.key ?? '')
  if (keyed) return { error: blankError(keyed.prototype as object), isExact: true }
  const classes = [...BUILT_IN, ...errors]
  const known = stored.names.map(
    (name) => classes.findLast((type) => type.name === name)?.prototype as object | undefined
  )
  const exact = known[0] ?? learned.get(classKey(runner.journal, stored.names))
  const error = blankError(exact ?? known.find(Boolean) ?? Error.prototype)
  if (BUILT_IN.some((type) => type.prototype === exact)) return { error, isExact: true }
  watchInstanceTests(error, (prototype, isInstance) => {
    const names = namesOf(prototype)
    if (stored.names.slice(-names.length).join() !== names.join()) return isInstance
    if (!runner.ending && isShared(runner, stored, prototype, isInstance ? undefined : error)) {
      const problem = `its stored error was tested against the class ${names[0]}, a name that two classes share`
      throw runner.halt(refusal(step, `${problem}; give each a key in the option errors, as in errors: { Declined }`))
    }
    return isInstance || Reflect.setPrototypeOf(error, prototype)
  })
  return { error, isExact: exact !== undefined }
}

/** Returns whether another class has the name of this one: among those of `error` or the declared ones, or before a rename. */
function isShared({ settings }: StepRunner, { declared }: StoredClass, prototype: object, error?: object): boolean {
  const { errors = [] } = settings
  const names = namesOf(prototype)
  const others = [...errors.map((type) => type.prototype as object), ...(error ? prototypesOf(error) : [])]
  if (others.some((other) => other !== prototype && namesOf(other).join() === names.join())) return true
  // A minifier keeps the list of classes, and moves their names. The class that had this name then has a new one.
  if (className(prototype).length > MINIFIED_LENGTH_MAX) return false
  const successor = declared?.length === errors.length ? errors[declared.indexOf(className(prototype))] : undefined
  return successor !== undefined && !declared?.includes(successor.name)
}
