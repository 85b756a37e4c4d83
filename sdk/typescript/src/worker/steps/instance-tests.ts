/**
 * Lets the rules take part in a handler's `instanceof` on a restored error. Every `class X extends Error` inherits the
 * hook, which is installed on first need and changes the result only for the errors that are watched.
 */

import { isObject } from '../../base/errors.js'

/** Gets the prototype of the class that is tested and the usual result, and returns the result or throws. */
type InstanceTest = (prototype: object, isInstance: boolean) => boolean

const tests = new WeakMap<object, InstanceTest>()
let isInstalled = false

export function watchInstanceTests(error: object, test: InstanceTest): void {
  tests.set(error, test)
  if (isInstalled) return
  isInstalled = true
  const usualTest = Error[Symbol.hasInstance]
  Reflect.defineProperty(Error, Symbol.hasInstance, {
    configurable: true,
    writable: true,
    value(this: { prototype: object }, value: unknown): boolean {
      const isInstance = usualTest.call(this, value)
      const test = isObject(value) && Object.hasOwn(this, 'prototype') ? tests.get(value) : undefined
      return test ? test(this.prototype, isInstance) : isInstance
    }
  })
}
