/** Types for stored warnings. */

import type { ListOptions } from './queues.js'

/** pg-boss's types. The adapter stores only `queue_backlog`, `queue_paused` and `handler_overrun`. */
export type WarningType =
  | 'autovacuum_disabled'
  | 'clock_skew'
  | 'handler_overrun'
  | 'index_bloat'
  | 'invalid_schedule'
  | 'listen_notify_unavailable'
  | 'monitor_backoff'
  | 'queue_backlog'
  | 'queue_paused'
  | 'slow_query'
  | 'start_retry'
  | 'transaction_timeout_probe'
  | 'transactional_pool_headroom'
  | 'xmin_horizon'

export interface PersistedWarning {
  id: string
  type: WarningType
  message: string
  data: object
  createdOn: Date
}

export interface GetWarningsOptions extends ListOptions {
  /** Default: every type. */
  type?: WarningType
}
