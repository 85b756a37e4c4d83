/**
 * Lets a replayed error get its class from the handler's `instanceof`, in a process that has no other way to find it.
 * Otherwise a `catch` would take another path after a restart. Every `class X extends Error` inherits the hook, which is
 * installed on first need and changes the result only for these errors.
 */

import { isObject } from '../../../base/errors.js'
import { className, prototypesOf } from './losses.js'

/** The names of the classes that each such error had, its own first. */
const originals = new WeakMap<object, string[]>()
let isInstalled = false

export function adoptClassLater(error: object, classes: string[]): void {
  originals.set(error, classes)
  if (isInstalled) return
  isInstalled = true
  const isInstance = Error[Symbol.hasInstance]
  Reflect.defineProperty(Error, Symbol.hasInstance, {
    configurable: true,
    writable: true,
    value(this: { prototype: object }, value: unknown): boolean {
      return (
        isInstance.call(this, value) ||
        (isObject(value) && Object.hasOwn(this, 'prototype') && adopt(value, this.prototype))
      )
    }
  })
}

function adopt(error: object, prototype: object): boolean {
  const classes = originals.get(error)
  if (!classes) return false
  const names = [prototype, ...prototypesOf(prototype)].map(className)
  if (classes.slice(-names.length).join() !== names.join()) return false
  if (names.length === classes.length) originals.delete(error)
  return Reflect.setPrototypeOf(error, prototype)
}
