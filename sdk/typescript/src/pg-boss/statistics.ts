/** Queue statistics: the current counts, or the history that the server samples. */

import assert from 'node:assert'
import type * as wire from '../wire/generated.js'
import { percentile } from './histogram.js'
import { queueId } from './names.js'
import type { Session } from './session.js'
import { duration } from './start-after.js'
import type { QueueCounts, QueueInterval, QueueStats, QueueStatsOptions } from './types/index.js'
import { checkLimit } from './validation/lists.js'
import { check, integer, isDate, oneOf, orNull, type Rule } from './validation/rules.js'

export const NO_INTERVAL: QueueInterval<null> = {
  createdDelta: null,
  completedDelta: null,
  failedDelta: null,
  deltaSeconds: null,
  deltaOn: null,
  waitBins: null,
  runBins: null,
  readyOldestSeconds: null
}

const isPercent = (value: unknown): boolean => typeof value === 'number' && value >= 1 && value <= 100

const HISTORY_RULES: Rule[] = [
  ['from', orNull(isDate), 'from must be a valid Date'],
  ['to', orNull(isDate), 'to must be a valid Date'],
  ['aggregate', oneOf(['max', 'min', 'avg']), "aggregate must be 'max', 'min', or 'avg'"],
  ['bucketSeconds', integer(1), 'bucketSeconds must be a positive integer'],
  ['maxDataPoints', integer(1), 'maxDataPoints must be a positive integer']
]

export async function getQueueStats(session: Session, name: string, options: QueueStatsOptions): Promise<QueueStats[]> {
  const { percentiles } = options
  assert(
    percentiles === undefined || (Array.isArray(percentiles) && percentiles.length > 0 && percentiles.every(isPercent)),
    'getQueueStats: percentiles must be a non-empty array of percents from 1 to 100, such as [50, 95]'
  )
  const snapshots: QueueStats[] = session.host.config.persistQueueStats
    ? await history(session, name, options)
    : [{ name, ...fromCounts((await session.readQueue(name)).status), ...NO_INTERVAL, capturedOn: new Date() }]
  if (percentiles === undefined) return snapshots
  return snapshots.map((snapshot) => ({
    ...snapshot,
    percentiles: [...new Set(percentiles)].map((p) => ({
      p,
      waitSeconds: percentile(snapshot.waitBins, p),
      runSeconds: percentile(snapshot.runBins, p)
    }))
  }))
}

async function history(session: Session, name: string, options: QueueStatsOptions): Promise<QueueStats[]> {
  const { from, to, bucketSeconds, aggregate } = options
  const maxDataPoints = bucketSeconds === undefined ? options.maxDataPoints : undefined
  check({ ...options, maxDataPoints }, HISTORY_RULES, 'getQueueStats: ')
  const query = {
    from: from?.toISOString(),
    to: to?.toISOString(),
    limit: checkLimit('getQueueStats', options.limit),
    bucket: bucketSeconds && duration(bucketSeconds),
    max_points: maxDataPoints,
    aggregate: (bucketSeconds ?? maxDataPoints) && aggregate
  }
  const path = `/queues/${queueId(name)}/statistics`
  const { samples } = await session.connection.request<wire.SampleList>('GET', path, { query })
  return samples.map((sample) => ({
    name,
    ...fromCounts(sample),
    ...fromInterval(sample),
    capturedOn: new Date(sample.time)
  }))
}

export function fromCounts(counts: wire.JobQueueStatus | wire.Sample): QueueCounts {
  return {
    queuedCount: counts.queued_count,
    deferredCount: counts.deferred_count,
    readyCount: counts.ready_count,
    activeCount: counts.active_count,
    failedCount: counts.failed_count,
    totalCount: counts.total_count
  }
}

export function fromInterval(sample: wire.Sample): QueueInterval<number> {
  return {
    createdDelta: sample.created_delta,
    completedDelta: sample.completed_delta,
    failedDelta: sample.failed_delta,
    deltaSeconds: sample.delta_seconds ?? null,
    deltaOn: new Date(sample.time),
    waitBins: sample.wait_bins,
    runBins: sample.run_bins,
    readyOldestSeconds: sample.ready_oldest_seconds ?? null
  }
}
