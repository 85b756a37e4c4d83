/** Keeps the server's schedules equal to the cron triggers of the current version. */

import { messageOf, MillpondError, unless, unlessMissing } from '../base/errors.js'
import { list, toArray } from '../http/api.js'
import type { AppApi, AppIdentity, Version } from './api.js'
import { toExpression } from './config/crons.js'
import { readManifest } from './manifest.js'

/** The run time of a `scheduled` handler, as on Cloudflare. */
export const CRON_TIMEOUT_MS = 900_000
/** The policy allows one waiting job per trigger, so that hosts do not replay every occurrence after an outage. */
const QUEUE_OPTIONS = { policy: 'short', retry_limit: 0, expire_in: `${CRON_TIMEOUT_MS / 1000}s`, retention: '86400s' }

export interface CronJob {
  cron: string
}

export interface Triggers extends AppIdentity, Pick<Version, 'version' | 'digest'> {
  crons: string[]
}

/** Returns the job queue of an app's occurrences. An app's own queues cannot have a dot in their names. */
export function cronQueue({ name, shared }: AppIdentity): string {
  return shared ? `app.crons.${name}` : 'app.crons'
}

export async function deleteCronQueue({ connection }: AppApi, app: AppIdentity): Promise<void> {
  const request = { query: { allow_missing: true }, idempotent: true }
  await connection.request('DELETE', `/jobQueues/${cronQueue(app)}`, request)
}

/**
 * Creates and deletes schedules to match a version, and returns a warning for each trigger that the server refuses.
 * Deploys and hosts can do this concurrently: one that has written for an outdated version repeats it for the
 * current one. For an app that has no triggers and had none, it only reads.
 */
export async function syncSchedules(api: AppApi, triggers: Triggers, signal?: AbortSignal): Promise<string[]> {
  for (;;) {
    const warnings: string[] = []
    if (!(await apply(api, triggers, warnings, signal))) return warnings
    const current = await queueOwner(api, triggers, signal)
    // The app was removed in the meantime.
    if (!current) await apply(api, { ...triggers, crons: [] }, warnings, signal)
    if (!current || isSameVersion(current, triggers)) return warnings
    triggers = { ...current, crons: readManifest((await api.version(current.version, signal)).bundle).crons }
  }
}

export async function isCurrent(api: AppApi, triggers: Triggers, signal?: AbortSignal): Promise<boolean> {
  return isSameVersion(await queueOwner(api, triggers, signal), triggers)
}

/** Returns the version that now uses the app's cron queue. After `--replace`, it has another name. */
async function queueOwner(api: AppApi, app: AppIdentity, signal?: AbortSignal): Promise<Version | undefined> {
  return (await api.listWith(app, { signal })).find((other) => cronQueue(other) === cronQueue(app))
}

function isSameVersion(a: Omit<Triggers, 'crons'> | undefined, b: Omit<Triggers, 'crons'>): boolean {
  return a?.version === b.version && a.digest === b.digest
}

/** Returns whether anything had to change. */
async function apply(api: AppApi, triggers: Triggers, warnings: string[], signal?: AbortSignal): Promise<boolean> {
  const { crons } = triggers
  const queue = cronQueue(triggers)
  const path = `/jobQueues/${queue}`
  const post = (path: string, body: object, query?: Record<string, string>) =>
    api.connection.request('POST', path, { body, query, idempotent: true, signal })
  const stored = await storedKeys(api, queue, signal)
  const added = crons.filter((cron) => !stored.includes(cron))
  const removed = stored.filter((key) => !crons.includes(key))
  for (const key of removed) await post(`${path}:unschedule`, { key })
  if (added.length > 0) {
    await unless(['queue_already_exists'], post('/jobQueues', QUEUE_OPTIONS, { queue_id: queue }))
  }
  for (const cron of added) {
    const job = { data: { cron } satisfies CronJob, singleton_key: cron }
    await post(`${path}:schedule`, { key: cron, expression: toExpression(cron), job }).catch((error: unknown) => {
      if (!(error instanceof MillpondError) || error.field === undefined) throw error
      warnings.push(`the cron trigger ${JSON.stringify(cron)} will not run: ${messageOf(error)}`)
    })
  }
  return added.length + removed.length > 0
}

async function storedKeys({ connection }: AppApi, queue: string, signal?: AbortSignal): Promise<string[]> {
  const listed = list<{ key: string }>(connection, '/jobSchedules', 'schedules', { query: { queue }, signal })
  return (await unlessMissing(toArray(listed)))?.map(({ key }) => key) ?? []
}
