/** The samples of a queue's statistics. */

export interface StatisticsOptions {
  from?: Date
  to?: Date
  /** 1 to 100,000. Default: 1,000. */
  limit?: number
  /** Merge samples into buckets of this length, or into at most `maxPoints` buckets. */
  bucketMs?: number
  maxPoints?: number
  /** How the counts in a bucket are merged. */
  aggregate?: 'max' | 'min' | 'avg'
  /** For example `[50, 95]`. */
  percentiles?: number[]
}

export interface Sample {
  time: Date
  queuedCount: number
  deferredCount: number
  readyCount: number
  activeCount: number
  failedCount: number
  totalCount: number
  readyOldestSeconds: number
  backlogWarning: boolean
  createdDelta: number
  completedDelta: number
  failedDelta: number
  deltaSeconds?: number
  /** Histograms of 48 bins. */
  waitBins: number[]
  runBins: number[]
  percentiles?: { p: number; waitSeconds: number | null; runSeconds: number | null }[]
}

export interface SuperviseOptions {
  /** Also write a statistics sample now. */
  sample?: boolean
  /** Only this queue. */
  queue?: string
  /** Sets how long samples are kept, 1 to 365 days. Default: 7 days. */
  statisticsRetentionMs?: number
}
