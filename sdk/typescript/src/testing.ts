/** A throwaway server for an application's tests. No environment variable can lead it to other data. */

import { mkdtemp, rm } from 'node:fs/promises'
import { join } from 'node:path'

import { Child } from './attached/child.js'
import { Millpond } from './client.js'
import { now, sleep, TIMER_MAX_MS } from './clock.js'
import { connectToSocket } from './connection.js'
import { checkInteger, invalidField, MillpondError, refuseUnknown } from './errors.js'
import type { Job, JobQueueInfo } from './types.js'

const NOT_INHERITED = /^MILLPOND_(?!LOG(_FORMAT)?$)/
const DRAIN_TIMEOUT_MS = 30_000
const DRAIN_POLL_MS = 10
/** Bound at load, because the server does not follow a test's fake `Date`. */
const wallTime = Date.now.bind(Date)

export interface QueueSelection {
  /** Names of job queues. Default: all. */
  queues?: readonly string[]
}

export interface DrainOptions extends QueueSelection {
  /** How long to wait, up to 2^31 − 1. Default: 30 s. */
  timeoutMs?: number
}

/** A real server on a temporary directory. It exits with this process. */
export class TestServer {
  /** A client for the code under test. */
  readonly client: Millpond
  /** The address for other clients and processes. */
  readonly url: string
  /** A separate client, so that a test can inspect jobs after the application has closed its own. */
  readonly #inspector: Millpond
  readonly #child: Child
  readonly #directory: string

  private constructor(child: Child, directory: string, socket: string) {
    this.client = Millpond.over(connectToSocket(socket))
    this.url = `unix:${socket}`
    this.#inspector = Millpond.over(connectToSocket(socket))
    this.#child = child
    this.#directory = directory
  }

  /** Starts an empty server. */
  static async start(options: Record<string, never> = {}): Promise<TestServer> {
    refuseUnknown(options, [])
    if (process.platform === 'win32') throw cannotStart('Windows is not supported')
    // TMPDIR can be too long for the path of a socket.
    const directory = await mkdtemp('/tmp/millpond-test-')
    const socket = join(directory, 'server.sock')
    let child: Child | undefined
    try {
      child = new Child({ socket, data_dir: join(directory, 'data') }, NOT_INHERITED)
      const result = await child.status
      if (result.status === 'failed') throw cannotStart(result.message)
      return new TestServer(child, directory, socket)
    } catch (error) {
      await discard(child, directory)
      throw error
    }
  }

  /** Returns the waiting jobs of a queue in creation order, including retries and deferred or blocked jobs. */
  async enqueued<Data = unknown>(queue: string): Promise<Job<Data>[]> {
    return collect(this.#inspector.jobQueue<Data>(queue).findJobs({ states: ['created', 'retry'], pageSize: 1000 }))
  }

  /**
   * Waits until the application's workers have left no job ready or active, including the jobs that handlers send.
   * Deferred and blocked jobs stay, and a failed job is not an error. Rejects with `drain_timeout`.
   */
  async drain(options: DrainOptions = {}): Promise<void> {
    refuseUnknown(options, ['queues', 'timeoutMs'])
    const timeoutMs = checkInteger('timeoutMs', options.timeoutMs ?? DRAIN_TIMEOUT_MS, 0, TIMER_MAX_MS)
    const deadline = now() + timeoutMs
    for (let previous: string | undefined; ; await sleep(DRAIN_POLL_MS)) {
      const queues = await this.#select(options)
      const busy = queues.filter(({ status }) => status.readyCount + status.activeCount > 0)
      // Queues are not read at one instant, so a single pass can miss a job that one queue's handler sends to another.
      const counts = queues.map(({ status }) => [status.totalCount, status.queuedCount, status.activeCount]).join()
      if (busy.length === 0 && counts === previous) return
      if (busy.length > 0 && now() >= deadline) {
        const reasons = busy.map(describeBusy).join('; ')
        throw new MillpondError('drain_timeout', `jobs remain after ${timeoutMs} ms: ${reasons}`)
      }
      previous = busy.length === 0 ? counts : undefined
    }
  }

  /** Makes delayed jobs, snoozed jobs and pending retries ready, and ends holds. `drain` then waits for them. */
  async runDeferred(options: QueueSelection = {}): Promise<void> {
    refuseUnknown(options, ['queues'])
    const queues = await this.#select(options)
    // Listed before any of them runs, so that a job which their handlers defer waits for the next call.
    const waiting = await Promise.all(queues.map(({ id }) => this.enqueued(id)))
    for (const { queue, id, startAt } of waiting.flat()) {
      if (startAt.getTime() > wallTime()) await this.#inspector.jobQueue(queue).updateJobs({ id }, { delayMs: 0 })
    }
    for (const { id, status } of queues) {
      if (status.heldUntil) await this.#inspector.jobQueue(id).clearHold()
    }
  }

  /** Aborts the running handlers of `client`, stops the server and deletes its data. */
  async stop(): Promise<void> {
    await Promise.all([this.client.close({ timeoutMs: 0 }), this.#inspector.close()])
    await discard(this.#child, this.#directory)
  }

  #select({ queues }: QueueSelection): Promise<JobQueueInfo[]> {
    if (queues === undefined) return collect(this.#inspector.jobQueues())
    if (!Array.isArray(queues)) throw invalidField('queues', queues, 'an array of queue names')
    return Promise.all(queues.map((name: string) => this.#inspector.jobQueue(name).get()))
  }
}

function cannotStart(reason: string): MillpondError {
  return new MillpondError('attach_failed', `cannot start a test server: ${reason}`)
}

function describeBusy({ id, status }: JobQueueInfo): string {
  return `${id} has ${status.readyCount} ready and ${status.activeCount} active (${status.why.detail})`
}

async function discard(child: Child | undefined, directory: string): Promise<void> {
  await child?.stop()
  await rm(directory, { recursive: true, force: true })
}

async function collect<Item>(items: AsyncIterable<Item>): Promise<Item[]> {
  const all: Item[] = []
  for await (const item of items) all.push(item)
  return all
}
