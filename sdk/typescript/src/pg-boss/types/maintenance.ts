/**
 * Types that describe pg-boss's own tables, indexes and instance registry. Millpond has none of these; the
 * types exist so that programs which mention them still compile.
 */

import type { QueuePolicy } from './queues.js'
import type { WorkOptions } from './work.js'

type Fields<Names extends string, Value> = Record<Names, Value>

export type IndexBloatOptions = Partial<Fields<'minPages' | 'maxEntriesPerPage' | 'minSizeRatio', number>>
export type ReindexOptions = IndexBloatOptions & { force?: boolean; maxIndexBytes?: number }
export type IndexBloat = Fields<'name' | 'table', string> &
  Fields<'pages' | 'entries' | 'bytes', number> & { owned: boolean }

export interface SuperviseOptions {
  reindex?: boolean | ReindexOptions
}

export interface MigrationPartition {
  tableName: string
  policy: QueuePolicy
}

export type AsyncMigrationCommand = Fields<'name' | 'command', string> & {
  partitionPolicy?: QueuePolicy
  table?: string
}

export interface BamStatusSummary {
  status: 'pending' | 'in_progress' | 'completed' | 'failed'
  count: number
  lastCreatedOn: Date
}

export type BamEvent = Fields<'id' | 'name' | 'status' | 'table', string> & Partial<Fields<'queue' | 'error', string>>

export interface BamEntry extends BamEvent {
  status: BamStatusSummary['status']
  version: number
  command: string
  createdOn: Date
  startedOn?: Date
  completedOn?: Date
  reattempt?: boolean
}

export type ManagedIndex = Fields<'name' | 'table', string> &
  Partial<Fields<'keys' | 'include' | 'predicate' | 'definition', string>>
export type InvalidIndex = ManagedIndex & { building: boolean }
export type MismatchedIndex = ManagedIndex &
  Fields<`${'expected' | 'actual'}${'Keys' | 'Include' | 'Predicate'}` | 'actualDefinition', string> & {
    differs: ('keys' | 'include' | 'predicate')[]
  }
export type ManagedFunction = Fields<'name' | 'expectedBody' | 'definition', string>
export type MismatchedFunction = ManagedFunction & Fields<'actualBody' | 'actualDefinition', string>

type Mismatches<Value> = ({ column: string } & Fields<'expected' | 'actual', Value>)[]

export type TableColumnDrift = Fields<'missingColumns' | 'unexpectedColumns', string[]> &
  Fields<'defaultMismatches' | 'typeMismatches', Mismatches<string>> & {
    table: string
    nullabilityMismatches: Mismatches<boolean>
  }
export type ConstraintDrift = { table: string } & Fields<'missingConstraints' | 'unexpectedConstraints', string[]>
export type EnumDrift = { name: string } & Fields<'expectedValues' | 'actualValues', string[]>

export interface SchemaDriftReport extends Fields<'missing' | 'building', ManagedIndex[]> {
  ok: boolean
  missingTables: string[]
  invalid: InvalidIndex[]
  extraIndexes: Fields<'name' | 'table', string>[]
  mismatched: MismatchedIndex[]
  missingFunctions: ManagedFunction[]
  mismatchedFunctions: MismatchedFunction[]
  columnDrift: TableColumnDrift[]
  constraintDrift: ConstraintDrift[]
  enumDrift: EnumDrift | null
}

export type InstanceWorker = Fields<'id' | 'queue', string> &
  Fields<'localConcurrency' | 'batchSize' | 'active', number> &
  Fields<`last${'Fetched' | 'JobEnded' | 'Error'}On`, string | null> & {
    pollingIntervalSeconds: number | null
    options?: Partial<WorkOptions>
  }

export type InstanceMetrics = Fields<'cpuLimit' | 'memoryLimit', number> &
  Fields<'cpu' | 'cpuThrottled' | 'rss' | 'heapUsed' | 'heapLimit' | 'memoryUsed', number | null> &
  Fields<`loop${'Delay' | 'DelayMax' | 'Utilization'}`, number | null> & { cgroup: 1 | 2 | null }

export type Instance = Fields<'id' | 'host' | 'version' | 'nodeVersion', string> &
  Fields<'name' | 'applicationName', string | null> &
  Fields<'pid' | 'heartbeatSeconds' | 'crashRestarts', number> &
  Fields<'supervise' | 'schedule' | 'migrate' | 'persistQueueStats' | 'persistWarnings' | 'live', boolean> &
  Fields<`pool${'Max' | 'Total' | 'Idle' | 'Waiting'}`, number | null> &
  Fields<'startedOn' | 'heartbeatOn', Date> &
  Fields<'stoppedOn' | 'crashRestartsSince', Date | null> & {
    workers: InstanceWorker[]
    metrics: InstanceMetrics | null
    config: Record<string, unknown>
  }
