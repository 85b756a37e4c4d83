/**
 * Exports of pg-boss that manage its tables or replace its clock. They exist so that imports resolve, and
 * throw when they are used.
 */

import type { Db } from './types/index.js'

const OWN_SCHEMA = 'the Millpond server creates and migrates its own tables'
const OWN_CLOCK = 'the Millpond server keeps the time'

export function unsupported(feature: string, reason: string): Error {
  return new Error(`${feature} is not supported by millpond/pg-boss: ${reason}`)
}

function refused<Result>(feature: string, reason: string): (...args: unknown[]) => Result {
  // Not an arrow function, so that `new` reaches the error too.
  return function () {
    throw unsupported(feature, reason)
  }
}

export const getConstructionPlans = refused<string>('getConstructionPlans()', OWN_SCHEMA)
export const getMigrationPlans = refused<string>('getMigrationPlans()', OWN_SCHEMA)
export const getRollbackPlans = refused<string>('getRollbackPlans()', OWN_SCHEMA)
export const getUninstallPlans = refused<string>('getUninstallPlans()', OWN_SCHEMA)
export const getIndexBloatPlans = refused<string>('getIndexBloatPlans()', OWN_SCHEMA)
export const enableClockOverride = refused<string>('enableClockOverride()', OWN_CLOCK)
export const disableClockOverride = refused<string>('disableClockOverride()', OWN_CLOCK)
export const CLOCK_OVERRIDE_SETTING = 'pgboss.test_clock'
export const TestClock = refused('TestClock', OWN_CLOCK) as unknown as new (start?: Date | number | string) => never

export interface PGliteLike {
  query(text: string, values?: unknown[]): Promise<{ rows: unknown[] }>
}

export const fromPglite = refused<Db>(
  'fromPglite()',
  'the server cannot reach a database inside this process. Use the dataDir option to run without PostgreSQL'
)
