/**
 * Sends any number of jobs in order, with two requests in flight where that is safe, so that the server parses one while
 * it commits the other.
 */

import { MillpondError } from '../base/errors.js'
import { bodyOf, countThatFits, type Item, type Limits } from '../http/coalescer.js'
import { isTooLarge } from '../http/connection.js'
import type { SendOutcome } from '../wire/parts.js'

export interface Poster<Job> {
  /** Sends a request with retries. With `after`, tries once, and fails unless the job with that ID is stored. */
  post(page: Job[], after?: string): Promise<SendOutcome[]>
  /** Returns whether a request can be in flight beside another. */
  mayOverlap(page: Job[]): boolean
}

export async function sendInPages<Job extends Item>(jobs: Job[], limits: Limits, poster: Poster<Job>) {
  const results: SendOutcome[] = []
  const pageAt = (start: number) => {
    const most = jobs.slice(start, start + limits.items)
    return most.slice(0, countThatFits(most, limits))
  }
  let early: Promise<SendOutcome[]> | undefined
  let hasEarlyFailed = false
  for (let page = pageAt(0); page.length > 0;) {
    const own = page
    const sending = early?.catch((error: unknown) => repeat(poster.post(own), error)) ?? poster.post(own)
    page = pageAt(results.length + own.length)
    // The next page would overtake the repeat and be refused too, and so would every later one.
    const overlaps = !hasEarlyFailed && page.length > 0 && poster.mayOverlap(own) && poster.mayOverlap(page)
    early = overlaps ? poster.post(page, own.at(-1)?.id) : undefined
    hasEarlyFailed = false
    const ended = early?.catch(() => {
      hasEarlyFailed = true
    })
    try {
      results.push(...(await sending))
    } catch (error) {
      await ended
      if (!isTooLarge(error) || own.length === 1) throw partlySent(error, results.length)
      limits = { ...limits, bytes: Buffer.byteLength(bodyOf('jobs', own)) / 2 }
      page = pageAt(results.length)
      early = undefined
    }
  }
  return results
}

/** Turns the error of a request into that of the whole call, whose first `sentCount` jobs were sent. */
function partlySent(error: unknown, sentCount: number): unknown {
  if (sentCount === 0 || !(error instanceof MillpondError)) return error
  const field = error.field?.replace(/(?<=^jobs\[)\d+/, (index) => String(sentCount + Number(index)))
  const reason = error.message.replace(error.field ?? '', () => field ?? '')
  const rest = error.effect === 'none' ? 'the rest were not' : 'later ones may have been'
  const message = `${reason}; the first ${sentCount} jobs were sent, and ${rest}`
  return new MillpondError(error.code, message, { ...error, field, sentCount, effect: 'unknown', cause: error })
}

/** Returns the result of a second try, whose error must show that the first may have been stored. */
function repeat<T>(sending: Promise<T>, first: unknown): Promise<T> {
  if (!(first instanceof MillpondError) || first.effect !== 'unknown') return sending
  return sending.catch((error: Error) => Promise.reject(Object.assign(error, { effect: 'unknown' })))
}
