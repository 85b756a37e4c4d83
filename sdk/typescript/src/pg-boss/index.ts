/** `millpond/pg-boss`: the API of pg-boss 12.40.0 on a Millpond server. */

export { fromBunSql, fromDrizzle, fromKnex, fromKysely, fromPrisma } from '../transactions/adapters.js'
export type {
  BunReservedSqlLike,
  BunSqlLike,
  DrizzleSqlTagLike,
  DrizzleTransactionLike,
  KnexTransactionLike,
  KyselyTransactionLike,
  PrismaTransactionLike
} from '../transactions/adapters.js'
export { PgBoss } from './boss.js'
export * from './constants.js'
export { addBins, percentile } from './histogram.js'
export type { JobDataSelector, JobSelector, JobSpyInterface, JobSpyState, SpyJob } from './spy.js'
export type * from './types/index.js'
export {
  CLOCK_OVERRIDE_SETTING,
  TestClock,
  disableClockOverride,
  enableClockOverride,
  fromPglite,
  getConstructionPlans,
  getIndexBloatPlans,
  getMigrationPlans,
  getRollbackPlans,
  getUninstallPlans,
  type PGliteLike
} from './unsupported.js'
