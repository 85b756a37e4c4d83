import assert from 'node:assert/strict'
import { test } from 'node:test'
import { anyApi, cronJobs, getFunctionName, queryGeneric } from 'convex/server'
import { convexToJson, jsonToConvex, v } from 'convex/values'

import { register } from '../../dist/convex/functions.js'
import { convexValues } from '../../dist/convex/values.js'

const convex = { version: '1.51.0', convexToJson, jsonToConvex, getFunctionName }
const call = (definition, args) =>
  register({ ...convex, modules: [['m', { f: queryGeneric(definition) }]] }).functions['m:f'].handler({}, args)

test('validators accept their values, and name the path and type of others but not the value', async () => {
  const shape = v.union(v.object({ a: v.string() }), v.object({ b: v.string() }))
  for (const [validator, good, bad, problem] of [
    [v.null(), null, 'secret', 'args.x is a string, expected null'],
    [v.number(), NaN, 1n, 'args.x is a bigint, expected a number'],
    [v.int64(), 1n, 1, 'args.x is a number, expected a bigint'],
    [v.boolean(), false, null, 'args.x is null, expected a boolean'],
    [v.string(), '', undefined, 'args.x is missing, expected a string'],
    [v.id('users'), 'id', [], 'args.x is an array, expected a string'],
    [v.bytes(), new ArrayBuffer(1), {}, 'args.x is an object, expected an ArrayBuffer'],
    [v.any(), null, undefined, 'args.x is missing, expected a value'],
    [v.literal(7n), 7n, 8n, 'args.x is a bigint, expected 7'],
    [v.optional(v.string()), undefined, null, 'args.x is null, expected a string'],
    [v.array(v.number()), [1], [1, 'secret'], 'args.x[1] is a string, expected a number'],
    [v.record(v.string(), v.null()), { a: null }, { secret: 1 }, 'args.x.* is a number, expected null'],
    [v.object({}), {}, { toString: 'secret' }, 'args.x.toString is not a declared field; declared: none'],
    [v.object({}), {}, { 'ada@example.com': 1 }, 'args.x.* is not a declared field; declared: none'],
    [v.object({}), {}, new Date(), 'args.x is an instance of Date, expected an object'],
    [v.union(v.literal('a'), v.null()), null, 'secret', 'args.x is a string, expected "a" or null'],
    [v.union(v.null(), v.array(v.null())), [], ['secret'], 'args.x[0] is a string, expected null'],
    [
      shape,
      { b: '' },
      { a: 1 },
      'args.x matches no member of its union: args.x.a is a number, expected a string; or args.x.b is missing, expected a string'
    ]
  ]) {
    const definition = { args: { x: validator }, handler: () => 'ran' }
    assert.equal(await call(definition, { x: good }), 'ran')
    await assert.rejects(call(definition, { x: bad }), { message: `invalid arguments for m:f: ${problem}` })
  }
})

test('results are validated, and undefined is null', async () => {
  assert.equal(await call({ returns: v.null(), handler() {} }, { undeclared: 1 }), null)
  await assert.rejects(call({ returns: { n: v.number() }, handler: () => ({ n: 'secret' }) }, {}), {
    message: 'invalid result from m:f: result.n is a string, expected a number'
  })
  await assert.rejects(
    call(() => new Map([['secret', 1]]), {}),
    {
      message: 'invalid result from m:f: result is an instance of Map, which is not a Convex value'
    }
  )
})

test('values round-trip through JSON, and an unsupported one is not quoted', () => {
  const { encode, decode, nameOf } = convexValues(convex)
  const value = { big: 2n ** 62n, bytes: new Uint8Array([1, 2]).buffer, list: [-0, Infinity] }
  assert.deepEqual(decode(JSON.parse(JSON.stringify(encode(value)))), value)
  assert.throws(() => encode({ to: 'secret', sent: [new Date()] }), {
    message: 'value.sent[0] is an instance of Date, which is not a Convex value'
  })
  assert.throws(() => decode({ to: { $secret: 1 } }), {
    message: /^value.to is not a Convex value: field names/
  })
  assert.deepEqual([anyApi.a.b.c, anyApi.a.default].map(nameOf), ['a/b:c', 'a:default'])
})

test('a patch release of convex causes no warning', () => {
  assert.deepEqual(register({ ...convex, version: '1.51.12', modules: [] }).warnings, [])
})

test('an untested version of convex and exports that cannot run cause warnings', () => {
  const modules = [['crons', { default: cronJobs(), other: cronJobs(), helper: null }]]
  assert.deepEqual(register({ ...convex, version: '1.60.0', modules }), {
    functions: {},
    crons: [],
    warnings: [
      'convex 1.60.0 is untested; Millpond uses internals of convex 1.51.0',
      'crons:other does not run: cron jobs must be the default export of convex/crons.ts'
    ]
  })
})
