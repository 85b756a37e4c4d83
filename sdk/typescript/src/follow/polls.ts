/**
 * Shares a few long polls among the viewers of one client. A poll returns as soon as one of its jobs has news, and the
 * others must then be sent again, so busy jobs are polled apart from idle ones.
 */

import { now, sleep } from '../base/timers.js'
import { MillpondError } from '../base/errors.js'
import { isOutage, isProxyPage, RETRY_MS } from '../http/retry.js'
import { LONG_POLL_MS } from '../wire/request-limits.js'
import { readNews, type Cursor, type News, type Requester } from './request.js'

const JOBS_PER_POLL = 1000
/** How long a job without news still counts as busy. */
const BUSY_MS = 2000
/** Beyond this many polls with room in a lane, the smallest are cancelled and merged. */
const PARTIAL_POLLS_MAX = 3
/** A younger poll is not cancelled, because its response may be on its way. */
const CANCEL_AFTER_MS = 250
/** The statuses that one job, or the number of jobs, can cause for a whole request. */
const DIVISIBLE = [400, 413]

interface Viewer {
  cursor: Cursor
  busyUntil: number
  group?: Group
  resolve(news: News): void
  reject(reason: unknown): void
}

/** The viewers of one poll. A viewer is in one group at a time, so it cannot get the same news twice. */
class Group {
  readonly viewers = new Set<Viewer>()
  readonly createdAt = now()
  readonly #emptied = new AbortController()
  readonly signal = this.#emptied.signal

  add(viewer: Viewer): void {
    viewer.group?.remove(viewer)
    viewer.group = this
    this.viewers.add(viewer)
  }

  remove(viewer: Viewer): void {
    this.viewers.delete(viewer)
    if (this.viewers.size === 0) this.#emptied.abort()
  }
}

class Lane {
  readonly #connection: Requester
  readonly #pace: { waitMs: number; spacingMs: number }
  readonly #requeue: (viewer: Viewer) => void
  readonly #polls = new Set<Group>()
  /** The viewers that wait for the next dispatch. */
  #next: Group | undefined
  #dispatchedAt = -Infinity

  constructor(connection: Requester, pace: { waitMs: number; spacingMs: number }, requeue: (viewer: Viewer) => void) {
    this.#connection = connection
    this.#pace = pace
    this.#requeue = requeue
  }

  add(viewer: Viewer): void {
    if (!this.#next) {
      this.#next = new Group()
      void this.#dispatch(this.#next)
    }
    this.#next.add(viewer)
  }

  async #dispatch(next: Group): Promise<void> {
    await sleep(this.#dispatchedAt + this.#pace.spacingMs - now())
    this.#next = undefined
    this.#dispatchedAt = now()
    const surplus = [...this.#polls]
      .filter(({ viewers, createdAt }) => viewers.size < JOBS_PER_POLL && now() - createdAt >= CANCEL_AFTER_MS)
      .sort((a, b) => b.viewers.size - a.viewers.size)
      .slice(PARTIAL_POLLS_MAX)
    const viewers = [next, ...surplus].flatMap((group) => [...group.viewers])
    this.#pollAll(viewers, JOBS_PER_POLL)
  }

  #pollAll(viewers: Viewer[], size: number): void {
    for (let start = 0; start < viewers.length; start += size) void this.#poll(viewers.slice(start, start + size))
  }

  async #poll(viewers: Viewer[]): Promise<void> {
    const group = new Group()
    for (const viewer of viewers) group.add(viewer)
    this.#polls.add(group)
    try {
      const cursors = viewers.map(({ cursor }) => cursor)
      const found = await readNews(this.#connection, cursors, this.#pace.waitMs, group.signal)
      for (const news of found) if (viewers[news.index]?.group === group) viewers[news.index]?.resolve(news)
      // A server that is shutting down or short of connections returns at once.
      if (found.length === 0) await sleep(group.createdAt + RETRY_MS - now(), group.signal)
    } catch (error) {
      const isDivisible = viewers.length > 1 && error instanceof MillpondError && DIVISIBLE.includes(error.status ?? 0)
      if (isOutage(error) || isDeploy(error, viewers))
        await sleep(Math.max(error.retryAfterMs ?? 0, RETRY_MS), group.signal)
      else if (isDivisible) this.#pollAll([...group.viewers], Math.ceil(viewers.length / 2))
      else for (const viewer of group.viewers) viewer.reject(error)
    }
    this.#polls.delete(group)
    for (const viewer of group.viewers) this.#requeue(viewer)
  }
}

/** Returns whether a proxy has sent its own page although it passed earlier polls, so that the address is right. */
function isDeploy(error: unknown, viewers: Viewer[]): error is MillpondError {
  return isProxyPage(error) && viewers.some(({ cursor }) => cursor.after)
}

export class Polls {
  readonly #busy: Lane
  readonly #idle: Lane
  readonly #enqueue = (viewer: Viewer) => (now() < viewer.busyUntil ? this.#busy : this.#idle).add(viewer)

  constructor(connection: Requester) {
    this.#busy = new Lane(connection, { waitMs: BUSY_MS, spacingMs: 10 }, this.#enqueue)
    this.#idle = new Lane(connection, { waitMs: LONG_POLL_MS, spacingMs: 100 }, this.#enqueue)
  }

  /** Waits for a job's next news, through an outage of any length. */
  next(cursor: Cursor, isBusy: boolean, signal: AbortSignal | undefined): Promise<News> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted()
      const abort = () => viewer.reject(signal?.reason)
      const leaving =
        <Value>(settle: (value: Value) => void) =>
        (value: Value) => {
          signal?.removeEventListener('abort', abort)
          viewer.group?.remove(viewer)
          settle(value)
        }
      const busyUntil = isBusy ? now() + BUSY_MS : -Infinity
      const viewer: Viewer = { cursor, busyUntil, resolve: leaving(resolve), reject: leaving(reject) }
      signal?.addEventListener('abort', abort)
      this.#enqueue(viewer)
    })
  }
}
