/** Checks of the constructor's options. */

import assert from 'node:assert'
import { systemClock } from '../constants.js'
import type { ConstructorOptions } from '../types/index.js'
import type { Rule } from './rules.js'
import { between, booleanRule, check, deprecate, integer, isBoolean, isObject, isText, oneOf, orNull } from './rules.js'

export type Config = ConstructorOptions & { schema: string }

const PREFIX = 'configuration assert: '
const BACKENDS = ['postgres', 'cockroachdb', 'yugabytedb', 'citus', 'pglite']

const intervalRules = (option: string): Rule[] => [
  [option, between(1), `${option} must be at least every second`],
  [option, between(1, 86_400), `${option} cannot exceed 24 hours`]
]

const retentionRules = (option: string): Rule[] => [
  [option, integer(1), `${option} must be an integer >= 1`],
  [option, integer(1, 365), `${option} cannot exceed 365 days`]
]

const RULES: Rule[] = [
  ['backend', oneOf(BACKENDS), `backend must be one of ${BACKENDS.join(', ')}`],
  ['clock', orNull(oneOf([systemClock])), 'clock is not supported, because the Millpond server keeps the time'],
  ...['supervise', 'maintenance', 'monitor', 'queueCache', 'reindex'].flatMap((pass) =>
    intervalRules(`${pass}IntervalSeconds`)
  ),
  ...['queueStatRetentionDays', 'warningRetentionDays'].flatMap(retentionRules),
  ['reindex', (value) => isBoolean(value) || isObject(value), 'reindex must be a boolean or an options object'],
  booleanRule('monitorVacuum'),
  [
    'clockMonitorIntervalSeconds',
    between(1, 600),
    'clockMonitorIntervalSeconds must be between 1 second and 10 minutes'
  ],
  ['cronMonitorIntervalSeconds', between(1, 45), 'cronMonitorIntervalSeconds must be between 1 and 45 seconds'],
  ['cronWorkerIntervalSeconds', between(1, 45), 'cronWorkerIntervalSeconds must be between 1 and 45 seconds'],
  ['bamIntervalSeconds', between(10), 'bamIntervalSeconds must be at least 10 seconds'],
  ['flowIntervalSeconds', between(1), 'flowIntervalSeconds must be at least 1 seconds'],
  ['instanceName', isText, 'instanceName must be a non-empty string'],
  ['instanceHeartbeatSeconds', integer(1, 3600), 'instanceHeartbeatSeconds must be an integer from 1 to 3600'],
  ['warningQueueSize', between(1), 'warningQueueSize must be at least 1'],
  ['warningSlowQuerySeconds', between(1), 'warningSlowQuerySeconds must be at least 1'],
  ['openTelemetry', orNull(isObject), 'openTelemetry must be an object']
]

const methodsRule = (option: string, ...methods: string[]): Rule => [
  option,
  (value) => methods.every((method) => typeof (value as Record<string, unknown> | null)?.[method] === 'function'),
  `${option} must implement ${methods.map((method) => `${method}()`).join(' and ')}`
]

const TELEMETRY_RULES: Rule[] = [
  booleanRule('enabled'),
  booleanRule('propagateContext'),
  methodsRule('tracerProvider', 'getTracer'),
  methodsRule('meterProvider', 'getMeter'),
  methodsRule('propagator', 'inject', 'extract')
]

const FORBIDDEN_IN_QUOTES: [RegExp, string][] = [
  [/"/, 'double quotes'],
  [/'/, 'single quotes'],
  [/%/, 'percent signs'],
  [/\$/, 'dollar signs'],
  [/\./, 'periods'],
  [/\\/, 'backslashes'],
  [/\p{Cc}/u, 'control characters']
]

export function checkConfig(value: unknown): Config {
  assert(isText(value) || isObject(value), `${PREFIX}string or config object is required to connect to postgres`)
  const options: ConstructorOptions = isText(value) ? { connectionString: value } : value
  check(options, RULES, PREFIX)
  check(options.openTelemetry ?? {}, TELEMETRY_RULES, `${PREFIX}openTelemetry.`)
  if (options.cronWorkerIntervalSeconds !== undefined) {
    deprecate('PGBOSS_DEP_CRON_WORKER_INTERVAL', 'cronWorkerIntervalSeconds is deprecated and does nothing.')
  }
  const schema = options.schema === undefined || options.schema === '' ? 'pgboss' : options.schema
  checkSchema(schema)
  return { ...options, schema }
}

/** Returns the name that PostgreSQL would store: unquoted names are folded to lower case. */
export function resolveSchema(schema: string): string {
  return /^"(.*)"$/s.exec(schema)?.[1] ?? schema.toLowerCase()
}

export function checkSchema(schema: unknown): void {
  assert(typeof schema === 'string', 'Name must be a string')
  const name = resolveSchema(schema)
  assert(name !== '', 'Name cannot be empty')
  assert(Buffer.byteLength(name) <= 50, 'Name cannot exceed 50 bytes')
  const forbidden = FORBIDDEN_IN_QUOTES.find(([pattern]) => pattern.test(name))?.[1]
  if (/^".*"$/s.test(schema)) {
    assert(forbidden === undefined, `Quoted name cannot contain ${forbidden}`)
    return
  }
  const subject = `Schema name ${JSON.stringify(schema)}`
  const remedy =
    forbidden === undefined
      ? `Pass it quoted to use it verbatim: schema: '"${schema}"'`
      : `Quoting will not help: a quoted name cannot contain ${forbidden}.`
  assert(
    /^\w+$/.test(schema),
    `${subject} can only contain alphanumeric characters or underscores when unquoted. ${remedy}`
  )
  assert(/^\D/.test(schema), `${subject} cannot start with a number when unquoted. ${remedy}`)
}

/** Returns the options that ask for a feature which the adapter lacks. */
export function unsupportedOptions(config: Config, attached: boolean): string[] {
  const requested = {
    migrate: attached && config.migrate === false,
    registerInstance: config.registerInstance === true,
    instanceName: config.instanceName !== undefined
  }
  return Object.entries(requested).flatMap(([option, isRequested]) => (isRequested ? [option] : []))
}
