/** A job's events. The next page is requested once the reader has taken the last, so a slow one buffers one page. */

import { invalidField, refuseUnknown } from '../base/errors.js'
import { checkDecoded } from '../codec/bodies.js'
import type { JobAddress } from '../wire/types.js'
import { Polls } from './polls.js'
import { throwIfRefused, type Cursor, type News, type Requester } from './request.js'
import type { EventsOptions, JobEvent } from './types.js'

const pollsOf = new WeakMap<Requester, Polls>()

export async function* followJob(
  connection: Requester,
  { queue, id }: JobAddress,
  options: EventsOptions
): AsyncGenerator<JobEvent, void, undefined> {
  refuseUnknown(options, ['after', 'signal'])
  const { after, signal } = options
  if (after !== undefined && typeof after !== 'string') throw invalidField('after', after, "an event's id")
  for await (const page of eventPages(connection, { queue, id, after }, ownSignal(signal))) {
    for (const event of page) {
      signal?.throwIfAborted()
      yield event
    }
  }
}

/** Returns a signal for one viewer, because Node warns if many listen to one. Next.js's edge runtime lacks `any`. */
export function ownSignal(signal: AbortSignal | undefined): AbortSignal | undefined {
  return signal && typeof AbortSignal.any === 'function' ? AbortSignal.any([signal]) : signal
}

/** Yields the events of each response. `first` is one that the caller has already read. */
export async function* eventPages(
  connection: Requester,
  { queue, id, after }: Cursor,
  signal: AbortSignal | undefined,
  first?: News
): AsyncGenerator<JobEvent[], void, undefined> {
  const polls = pollsOf.get(connection) ?? new Polls(connection)
  if (!connection.isolatesCalls) pollsOf.set(connection, polls)
  let news = first ?? (await polls.next({ queue, id, after }, true, signal))
  for (;;) {
    throwIfRefused(news)
    checkDecoded(news)
    const { events = [] } = news
    after = events.at(-1)?.id ?? after
    if (events.length > 0) yield events
    if (news.done) return
    news = await polls.next({ queue, id, after }, events.some(showsWork), signal)
  }
}

function showsWork(event: JobEvent): boolean {
  return event.type === 'state' ? event.state === 'active' : event.type !== 'position'
}
