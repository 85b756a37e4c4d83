/** Checks of queue settings and job options. */

import assert from 'node:assert'
import type { JobInsert, Request, UpdateRequest } from '../types/index.js'
import type { Rule } from './rules.js'
import { between, booleanRule, check, INT32_MAX, integer, isBoolean, isObject, isText, oneOf, orNull } from './rules.js'

const NAME = /^[\w./-]+$/
const NAME_RULE = 'can only contain alphanumeric characters, underscores, hyphens, periods, or forward slashes'
export const UUID = /^[0-9a-f]{4}(-?[0-9a-f]{4}){7}$/i

const atMost = (option: string, max: number): Rule => [
  option,
  orNull(between(-Infinity, max)),
  `${option} cannot exceed ${max}`
]

const bytesAtMost = (option: string, max: number): Rule => [
  option,
  (value) => Buffer.byteLength(String(value)) <= max,
  `${option} cannot exceed ${max} bytes`
]

const SETTING_RULES: Rule[] = [
  ['deadLetter', orNull((value) => typeof value === 'string'), 'deadLetter must be a string'],
  ['deadLetter', orNull((value) => value === '' || NAME.test(value as string)), `deadLetter ${NAME_RULE}`],
  ['retryDelay', integer(0), 'retryDelay must be an integer >= 0'],
  ['retryLimit', integer(0), 'retryLimit must be an integer >= 0'],
  ['retryBackoff', isBoolean, 'retryBackoff must be either true or false'],
  ['retryDelayMax', orNull(integer(0)), 'retryDelayMax must be an integer >= 0'],
  ['expireInSeconds', between(1), 'configuration assert: expireInSeconds must be at least every second'],
  ['expireInSeconds', between(1, 14 * 86_400), 'configuration assert: expiration cannot exceed 14 days'],
  ['retentionSeconds', between(1), 'configuration assert: retentionSeconds must be at least every second'],
  [
    'deleteAfterSeconds',
    between(0),
    'configuration assert: deleteAfterSeconds must be at least 0 (0 disables deletion)'
  ],
  ['heartbeatSeconds', orNull(integer(10)), 'heartbeatSeconds must be an integer >= 10'],
  atMost('heartbeatSeconds', 14 * 86_400),
  ...['retryLimit', 'retryDelay', 'retryDelayMax', 'retentionSeconds', 'deleteAfterSeconds'].map((option) =>
    atMost(option, INT32_MAX)
  )
]

const QUEUE_RULES: Rule[] = [
  ...SETTING_RULES,
  booleanRule('notify'),
  ['warningQueueSize', orNull(between(0, INT32_MAX)), `warningQueueSize must be between 0 and ${INT32_MAX}`]
]

const JOB_RULES: Rule[] = [
  ['priority', integer(), 'priority must be an integer'],
  ['priority', integer(-INT32_MAX - 1, INT32_MAX), 'priority must be a 32-bit integer'],
  ...SETTING_RULES,
  ['singletonSeconds', orNull(between(1, INT32_MAX)), `singletonSeconds must be between 1 and ${INT32_MAX}`],
  ['singletonSeconds', (value) => Number.isInteger(Number(value)), 'singletonSeconds must be an integer'],
  bytesAtMost('singletonKey', 1024),
  ['group', orNull(isObject), 'group must be an object']
]

const GROUP_RULES: Rule[] = [
  ['tier', isText, 'tier must be a non-empty string if provided'],
  bytesAtMost('id', 255),
  bytesAtMost('tier', 255)
]

export function checkName(name: unknown, subject = 'Name'): asserts name is string {
  assert(name, `${subject} is required`)
  assert(typeof name === 'string', `${subject} must be a string`)
  assert(NAME.test(name), `${subject} ${NAME_RULE}`)
  assert(name.length <= 255, `${subject} cannot exceed 255 characters`)
}

/** Returns the canonical form of a UUID, accepting every spelling that PostgreSQL accepts. */
export function checkId(id: unknown, subject = 'id'): string {
  const bare = typeof id === 'string' ? id.replace(/^\{(.*)\}$/, '$1') : ''
  if (!UUID.test(bare))
    assert.fail(`${subject} must be a uuid: invalid input syntax for type uuid: ${JSON.stringify(id)}`)
  return bare
    .toLowerCase()
    .replaceAll('-', '')
    .replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-')
}

function checkBackoffCap({ retryDelayMax, retryBackoff }: Record<string, unknown>): void {
  const capped = retryDelayMax !== undefined && retryDelayMax !== null
  assert(!capped || retryBackoff === true, 'retryDelayMax can only be set if retryBackoff is true')
}

export function checkQueueOptions(name: string, options: object): void {
  check(options, QUEUE_RULES)
  checkBackoffCap({ ...options })
  assert(!('deadLetter' in options) || options.deadLetter !== name, 'deadLetter cannot be itself')
}

/**
 * Checks and normalizes one job of `insert()`. Unlike `send()`, it allows `null` for any option, a cap on the queue's
 * backoff, and a group in the form that `fetch()` returns.
 */
export function readInsertedJob(given: unknown): JobInsert {
  assert(isObject(given), 'each job should be an object')
  const job = Object.fromEntries(Object.entries(given).filter(([, value]) => value !== null))
  if (job.groupId !== undefined) job.group ??= { id: job.groupId, tier: job.groupTier }
  checkJobOptions(job)
  return job
}

function checkJobOptions(options: object): void {
  check(options, JOB_RULES)
  if ('group' in options && isObject(options.group)) {
    assert(isText(options.group.id), 'group.id must be a non-empty string')
    check(options.group, GROUP_RULES, 'group.')
  }
}

export function checkSendOptions(options: unknown): void {
  assert(isObject(options), 'options should be an object')
  checkJobOptions(options)
  checkBackoffCap(options)
}

/** Accepts `(name, data, options)` or one object with those fields. */
function readRequest(label: string, verb: string, args: unknown[]): { name: string; data: unknown; options: object } {
  let [name, data, options] = args
  if (typeof name === 'object') {
    assert(args.length === 1, `${label} object API only accepts 1 argument`)
    assert(isObject(name), 'boss requires all jobs to have a name')
    ;({ name, data, options } = name)
  }
  assert(name, 'boss requires all jobs to have a queue name')
  checkName(name)
  assert(
    typeof data !== 'function',
    `${verb}() cannot accept a function as the payload.  Did you intend to use work()?`
  )
  options ??= {}
  checkSendOptions(options)
  return { name, data, options: options as object }
}

export function readSendRequest(args: unknown[]): Required<Request> {
  return readRequest('send', 'send', args) as Required<Request>
}

export function readUpdateRequest(verb: 'update' | 'upsert', args: unknown[]): Required<UpdateRequest> {
  const request = readRequest(`${verb}()`, verb, args) as Required<UpdateRequest>
  const { id, singletonKey, match } = request.options
  assert(Boolean(id) !== Boolean(singletonKey), `${verb}() requires exactly one of id or singletonKey`)
  assert(!id || match === undefined, 'match is only valid when targeting jobs by singletonKey')
  check(request.options, [['match', oneOf(['newest', 'oldest', 'all']), 'match must be one of: newest, oldest, all']])
  return request
}
