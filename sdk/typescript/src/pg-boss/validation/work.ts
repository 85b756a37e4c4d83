/** Checks of the options of `fetch()` and `work()`. */

import assert from 'node:assert'
import type { FetchOptions, GroupConcurrencyConfig, WorkOptions } from '../types/index.js'
import {
  between,
  booleanRule,
  check,
  deprecate,
  INT32_MAX,
  integer,
  isObject,
  isText,
  orNull,
  type Rule
} from './rules.js'

const FETCH_RULES: Rule[] = [
  ['batchSize', integer(1), 'batchSize must be an integer > 0'],
  ...['includeMetadata', 'priority', 'ignoreStartAfter'].map(booleanRule),
  ...['minPriority', 'maxPriority'].flatMap((option): Rule[] => [
    [option, integer(), `${option} must be an integer`],
    [option, integer(-INT32_MAX - 1, INT32_MAX), `${option} must be a 32-bit integer`]
  ]),
  [
    'ignoreGroups',
    orNull((ids) => Array.isArray(ids) && ids.every(isText)),
    'ignoreGroups must be an array of group ids'
  ]
]

const POLLING_RULES: Rule[] = [
  ['pollingIntervalSeconds', between(0.5), 'pollingIntervalSeconds must be at least every 500ms'],
  ['notifyPollingIntervalSeconds', between(0.5), 'notifyPollingIntervalSeconds must be at least every 500ms'],
  ['burstWhenReadyExceeds', integer(1), 'burstWhenReadyExceeds must be an integer >= 1'],
  booleanRule('burstWhenBatchFull')
]

const WORK_RULES: Rule[] = [
  ['localConcurrency', integer(1), 'localConcurrency must be an integer >= 1'],
  ...['perJobResults', 'transactional'].map(booleanRule),
  [
    'heartbeatRefreshSeconds',
    orNull((value) => typeof value === 'number' && value > 0),
    'heartbeatRefreshSeconds must be a number > 0'
  ],
  ['transactionTimeoutSeconds', integer(0, 2_147_483), 'transactionTimeoutSeconds must be an integer from 0 to 2147483']
]

/** The longest expiry from which a transaction's timeout is derived. */
const DERIVED_TIMEOUT_MAX_SECONDS = 86_400

export function checkFetchOptions(options: FetchOptions): void {
  check(options, FETCH_RULES)
  assert((options.minPriority ?? -Infinity) <= (options.maxPriority ?? Infinity), 'minPriority must be <= maxPriority')
  checkGroupLimit('groupConcurrency', options.groupConcurrency, Infinity)
  for (const option of ['priority', 'orderByCreatedOn'] as const) {
    if (options[option] !== false) continue
    deprecate(
      'PGBOSS_DEP_FETCH_SORT',
      `${option}: false is deprecated and has no effect. Jobs are fetched by priority, then in creation order.`
    )
  }
}

export function checkWorkOptions(options: WorkOptions): void {
  assert(typeof options === 'object', 'expected config to be an object')
  check(options, POLLING_RULES, 'configuration assert: ')
  assert(
    (options.notifyPollingIntervalSeconds ?? Infinity) >= (options.pollingIntervalSeconds ?? 2),
    'configuration assert: notifyPollingIntervalSeconds must be at least pollingIntervalSeconds'
  )
  check(options, WORK_RULES)
  assert(
    !options.groupConcurrency || !options.localGroupConcurrency,
    'cannot specify both groupConcurrency and localGroupConcurrency - choose one'
  )
  checkFetchOptions(options)
  checkGroupLimit('localGroupConcurrency', options.localGroupConcurrency, options.localConcurrency ?? 1)
  if (options.transactional) assert(!options.perJobResults, 'transactional cannot be combined with perJobResults')
  else assert(options.transactionTimeoutSeconds === undefined, 'transactionTimeoutSeconds requires transactional')
}

/** Refuses to hold a transaction open for days unless the application has asked for that. */
export function checkTransactionLimit(options: WorkOptions, expireInSeconds: number): void {
  assert(
    options.transactionTimeoutSeconds !== undefined || expireInSeconds <= DERIVED_TIMEOUT_MAX_SECONDS,
    'transactional jobs with expiration above 24 hours require transactionTimeoutSeconds'
  )
}

/** Returns a group limit in its object form. */
export function groupLimit(limit: number | GroupConcurrencyConfig | undefined): GroupConcurrencyConfig | undefined {
  return typeof limit === 'number' ? { default: limit } : (limit ?? undefined)
}

function checkGroupLimit(option: string, limit: unknown, localConcurrency: number): void {
  const checkOne = (label: string, value: unknown): void => {
    assert(integer(1)(value), `${label} must be an integer >= 1`)
    assert(
      Number(value) <= localConcurrency,
      `${label} (${String(value)}) cannot exceed localConcurrency (${localConcurrency})`
    )
  }
  if (limit === undefined || limit === null) return
  if (typeof limit === 'number') {
    checkOne(option, limit)
    return
  }
  assert(isObject(limit), `${option} must be a number or an object with { default, tiers? }`)
  checkOne(`${option}.default`, limit.default)
  const tiers = limit.tiers ?? {}
  assert(isObject(tiers), `${option}.tiers must be an object`)
  for (const [tier, value] of Object.entries(tiers)) {
    assert(tier !== '', `${option} tier keys must be non-empty strings`)
    checkOne(`${option}.tiers["${tier}"]`, value)
  }
}
