/** The subscriptions of queues to events. */

import assert from 'node:assert'
import { unlessMissing } from '../base/errors.js'
import { queueName } from './names.js'
import { listQueues } from './queues.js'
import type { Session } from './session.js'
import type { ListOptions, Subscription } from './types/index.js'
import { checkAfterRow, checkLimit } from './validation/lists.js'

type Position = Pick<Subscription, 'event' | 'name'>

export async function subscribe(session: Session, event: string, name: string): Promise<void> {
  assert(event && name, 'Missing required argument')
  await session.post(name, 'subscribe', { event }, true)
}

export async function unsubscribe(session: Session, event: string, name: string): Promise<void> {
  assert(event && name, 'Missing required argument')
  await unlessMissing(session.post(name, 'unsubscribe', { event }, true))
}

export async function getSubscriptions(
  session: Session,
  event?: string,
  options?: ListOptions<Position>
): Promise<Subscription[]> {
  const limit = checkLimit('getSubscriptions', options?.limit)
  const after = options?.after
  checkAfterRow('getSubscriptions', after, ['event', 'name'])
  const all = (await listQueues(session)).flatMap(({ id, events, subscriptions, create_time }) =>
    // An older server reports only the events.
    (subscriptions ?? events.map((own) => ({ event: own, create_time, update_time: create_time }))).map((own) => ({
      event: own.event,
      name: queueName(id),
      createdOn: new Date(own.create_time),
      updatedOn: new Date(own.update_time)
    }))
  )
  const wanted = all.filter((own) => (!event || own.event === event) && (!after || compare(own, after) > 0))
  return wanted.sort(compare).slice(0, limit)
}

function compare(a: Position, b: Position): number {
  const field = a.event === b.event ? 'name' : 'event'
  return Buffer.compare(Buffer.from(a[field]), Buffer.from(b[field]))
}
