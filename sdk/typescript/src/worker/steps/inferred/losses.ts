/**
 * Finds the properties that JSON silently drops from a result, such as a `Response`'s status. Reading one throws. The
 * bytes of an `ArrayBuffer` are stored beside the JSON, if they fit.
 */

import { types } from 'node:util'

import { isObject } from '../../../base/errors.js'
import { isError } from '../../../base/stored-error.js'
import { RESULT_BYTES_MAX } from '../checks.js'
import { className, inheritedNames, onRead, setField } from '../objects.js'
import { isPlain, ownField } from '../snapshot.js'
import type { Loss, Replay } from '../types.js'

const LOSSES_MAX = 100

/** Returns the losses of a result that JSON accepts as they are stored with its step, if it has any. */
export function describeLosses(result: unknown, roomForBuffers: number): Replay | undefined {
  const lost: Loss[] = []
  const buffers: Replay['buffers'] = []
  const path: string[] = []
  let room = Math.min(roomForBuffers, RESULT_BYTES_MAX)
  const visit = (value: unknown): void => {
    if (!isObject(value) || typeof value.toJSON === 'function' || lost.length === LOSSES_MAX) return
    const names = isPlain(value) ? [] : lostNames(value)
    if (names.length > 0) lost.push([[...path], className(value), names])
    if (types.isArrayBuffer(value) && (value.byteLength * 4) / 3 <= room) {
      const text = Buffer.from(value).toString('base64')
      room -= text.length
      buffers.push([[...path], text])
    }
    for (const key of Object.keys(value)) {
      path.push(key)
      visit(value[key])
      path.pop()
    }
  }
  visit(result)
  if (lost.length === 0) return undefined
  return buffers.length > 0 ? { lost, buffers } : { lost }
}

function lostNames(value: object): string[] {
  const isBuiltIn = Object.prototype.toString.call(value) !== '[object Object]'
  const names = new Set([
    ...(isError(value) ? Object.getOwnPropertyNames(value) : []),
    // The constructors of typed arrays read it from an object that is no buffer.
    ...(types.isArrayBuffer(value) ? ['length'] : []),
    ...inheritedNames(value, isBuiltIn)
  ])
  return [...names].filter((name) => name !== 'then' && !Object.prototype.propertyIsEnumerable.call(value, name))
}

export function bufferBytesOf(replay: Replay | undefined): number {
  return replay?.buffers?.reduce((sum, [, text]) => sum + text.length, 0) ?? 0
}

/** Returns a decoded result with its buffers. Each of its lost properties throws what `fail` returns. */
export function guardLosses(result: unknown, replay: Replay | undefined, fail: (problem: string) => unknown): unknown {
  const root = { result }
  for (const [path, type, names] of replay?.lost ?? []) {
    const holder = path.reduce(ownField, result)
    if (!isObject(holder)) continue
    for (const name of names) {
      const field = ['result', ...path, name].join('.')
      onRead(holder, name, () => {
        throw fail(`${field} was read, but the JSON of ${type} lacks it; return the values that you need from the step`)
      })
    }
  }
  for (const [path, text] of replay?.buffers ?? []) {
    const keys = ['result', ...path]
    const holder = keys.slice(0, -1).reduce<unknown>(ownField, root)
    if (isObject(holder)) setField(holder, keys.at(-1) as string, new Uint8Array(Buffer.from(text, 'base64')).buffer)
  }
  return root.result
}
