/** Threads that each run one task at a time. They are created on demand and reused. */

import type { Methods } from './rpc.js'
import type { Thread } from './thread.js'

const IDLE_TIMEOUT_MS = 60_000

export class Pool<Remote extends Methods<Remote>> {
  readonly #create: () => Thread<Remote>
  /** Taken from the end, so that the threads of a past burst time out. */
  #idle: { thread: Thread<Remote>; timer: NodeJS.Timeout }[] = []

  constructor(create: () => Thread<Remote>) {
    this.#create = create
  }

  /** Returns a thread that may still be loading. */
  take(): Thread<Remote> {
    for (let entry; (entry = this.#idle.pop());) {
      clearTimeout(entry.timer)
      if (entry.thread.alive) return entry.thread
    }
    return this.#create()
  }

  put(thread: Thread<Remote>): void {
    if (!thread.alive) return
    const expire = () => {
      this.#idle = this.#idle.filter((entry) => entry.thread !== thread)
      thread.end('the thread was idle')
    }
    this.#idle.push({ thread, timer: setTimeout(expire, IDLE_TIMEOUT_MS).unref() })
  }
}
