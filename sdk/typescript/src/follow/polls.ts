/**
 * Shares a few long polls among the viewers of one client. A poll returns as soon as one of its jobs has news, and the
 * others must then be sent again, so busy jobs are polled apart from idle ones.
 */

import { now, sleep } from '../base/timers.js'
import { hasCode, MillpondError } from '../base/errors.js'
import { isOutage, isProxyPage, RETRY_MS } from '../http/retry.js'
import { LONG_POLL_MS } from '../wire/request-limits.js'
import { readNews, type Cursor, type News, type Requester } from './request.js'

const JOBS_PER_POLL = 1000
/** How long a job without news still counts as busy. */
const BUSY_MS = 2000
/** The statuses that one job, or the number of jobs, can cause for a whole request. */
const DIVISIBLE = [400, 413]

/** What the polls of a lane ask for, and how often. */
export interface Pace {
  waitMs: number
  onlyResults?: true
  /** Beyond this many polls with room, the smallest are cancelled and merged. */
  partialPollsMax: number
  /** A younger poll is not cancelled, because its response may be on its way. */
  cancelAfterMs: number
  /** Whether a lane beyond `partialPollsMax` opens no poll while a cancelled one still holds its connection. */
  awaitsCancelled?: true
  /** Resolves when the viewers that have gathered are to be sent. */
  untilDispatch(previousAt: number): Promise<void>
  /** Returns how long the viewers that a response has left without news wait before they rejoin. Default: 0. */
  restMs?(viewers: number): number
}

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
  readonly signal: AbortSignal = this.#emptied.signal

  add(viewer: Viewer): void {
    viewer.group?.remove(viewer)
    viewer.group = this
    this.viewers.add(viewer)
  }

  remove(viewer: Viewer): void {
    this.viewers.delete(viewer)
    // The default reason is an error, whose stack trace would be captured for each poll.
    if (this.viewers.size === 0) this.#emptied.abort('emptied')
  }
}

export class Lane {
  readonly #connection: Requester
  readonly #pace: Pace
  readonly #requeue: (viewer: Viewer) => void
  /** Each poll's promise resolves when it has left this map. */
  readonly #polls = new Map<Group, Promise<void>>()
  /** The viewers that wait for the next dispatch. */
  #next: Group | undefined
  #dispatchedAt = -Infinity

  constructor(connection: Requester, pace: Pace, requeue = (viewer: Viewer) => this.add(viewer)) {
    this.#connection = connection
    this.#pace = pace
    this.#requeue = requeue
  }

  get pollCount(): number {
    return this.#polls.size
  }

  add(viewer: Viewer): void {
    if (!this.#next) {
      this.#next = new Group()
      void this.#dispatch(this.#next)
    }
    this.#next.add(viewer)
  }

  async #dispatch(next: Group): Promise<void> {
    const { partialPollsMax, cancelAfterMs } = this.#pace
    await this.#pace.untilDispatch(this.#dispatchedAt)
    for (let closing = this.#awaitedPoll(); closing; closing = this.#awaitedPoll()) await closing
    this.#next = undefined
    this.#dispatchedAt = now()
    const surplus = [...this.#polls.keys()]
      .filter(({ viewers, createdAt }) => viewers.size < JOBS_PER_POLL && now() - createdAt >= cancelAfterMs)
      .sort((a, b) => b.viewers.size - a.viewers.size)
      .slice(partialPollsMax)
    const viewers = [next, ...surplus].flatMap((group) => [...group.viewers])
    this.#pollAll(viewers, JOBS_PER_POLL)
  }

  /** Returns the end of a cancelled poll that the next dispatch must wait for. */
  #awaitedPoll(): Promise<void> | undefined {
    if (!this.#pace.awaitsCancelled || this.#polls.size <= this.#pace.partialPollsMax) return undefined
    return [...this.#polls].find(([{ signal }]) => signal.aborted)?.[1]
  }

  #pollAll(viewers: Viewer[], size: number): void {
    for (let start = 0; start < viewers.length; start += size) void this.#poll(viewers.slice(start, start + size))
  }

  async #poll(viewers: Viewer[]): Promise<void> {
    const group = new Group()
    for (const viewer of viewers) group.add(viewer)
    const ended = Promise.withResolvers<void>()
    this.#polls.set(group, ended.promise)
    try {
      const cursors = viewers.map(({ cursor }) => cursor)
      const { waitMs, onlyResults } = this.#pace
      const found = await readNews(this.#connection, cursors, waitMs, group.signal, onlyResults)
      for (const news of found) if (viewers[news.index]?.group === group) viewers[news.index]?.resolve(news)
      // A server that is shutting down or short of connections returns at once.
      const restMs = found.length === 0 ? group.createdAt + RETRY_MS - now() : this.#pace.restMs?.(group.viewers.size)
      if (restMs !== undefined && restMs > 0) await sleep(restMs, group.signal)
    } catch (error) {
      if (isOutage(error) || isDeploy(error, viewers))
        await sleep(Math.max(error.retryAfterMs ?? 0, RETRY_MS), group.signal)
      else if (viewers.length > 1 && isDivisible(error))
        this.#pollAll([...group.viewers], Math.ceil(viewers.length / 2))
      else for (const viewer of group.viewers) viewer.reject(error)
    }
    this.#polls.delete(group)
    ended.resolve()
    for (const viewer of group.viewers) this.#requeue(viewer)
  }
}

function isDivisible(error: unknown): boolean {
  return error instanceof MillpondError && DIVISIBLE.includes(error.status ?? 0) && !hasCode(error, 'unknown_field')
}

/** Returns whether a proxy has sent its own page although it passed earlier polls, so that the address is right. */
function isDeploy(error: unknown, viewers: Viewer[]): error is MillpondError {
  return isProxyPage(error) && viewers.some(({ cursor }) => cursor.after)
}

/** Puts a new viewer in a lane with `enqueue`, and waits for its news. */
export function nextNews(
  enqueue: (viewer: Viewer) => void,
  cursor: Cursor,
  signal: AbortSignal | undefined,
  busyUntil = -Infinity
): Promise<News> {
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
    const viewer: Viewer = { cursor, busyUntil, resolve: leaving(resolve), reject: leaving(reject) }
    signal?.addEventListener('abort', abort)
    enqueue(viewer)
  })
}

function spaced(waitMs: number, spacingMs: number): Pace {
  const untilDispatch = (previousAt: number) => sleep(previousAt + spacingMs - now())
  return { waitMs, partialPollsMax: 3, cancelAfterMs: 250, untilDispatch }
}

export class Polls {
  readonly #busy: Lane
  readonly #idle: Lane
  readonly #enqueue = (viewer: Viewer) => (now() < viewer.busyUntil ? this.#busy : this.#idle).add(viewer)

  constructor(connection: Requester) {
    this.#busy = new Lane(connection, spaced(BUSY_MS, 10), this.#enqueue)
    this.#idle = new Lane(connection, spaced(LONG_POLL_MS, 100), this.#enqueue)
  }

  /** Waits for a job's next news, through an outage of any length. */
  next(cursor: Cursor, isBusy: boolean, signal: AbortSignal | undefined): Promise<News> {
    return nextNews(this.#enqueue, cursor, signal, isBusy ? now() + BUSY_MS : -Infinity)
  }
}
