/** The workers of an instance, and the `wip` event that reports on them. */

import assert from 'node:assert'
import { now, until } from '../../base/clock.js'
import { STOP_MARGIN_MS } from '../../http/retry.js'
import type { Session } from '../session.js'
import type { DrainResult, OffWorkOptions, WipData, WorkOptions } from '../types/index.js'
import { checkName } from '../validation/jobs.js'
import { checkTransactionLimit, checkWorkOptions } from '../validation/work.js'
import type { Work } from './batch.js'
import { Drains, type DrainRequest } from './drain.js'
import { LocalGroups } from './local-groups.js'
import { Loop } from './loop.js'
import { Supply } from './supply.js'

export const STOPPED = 'Workers are disabled. pg-boss is stopped'

const WIP_INTERVAL_MS = 2000
const DEFAULT_POOL_SIZE = 10

export class Workers {
  readonly #session: Session
  readonly #loops = new Set<Loop>()
  readonly #drains = new Drains(this.#loops)
  readonly #groups = new Map<string, LocalGroups>()
  /** Also keeps the process alive while the instance is started, as pg-boss's timers do. */
  readonly #wipTimer: NodeJS.Timeout
  #lastWip = performance.now()
  #stopped = false

  constructor(session: Session) {
    this.#session = session
    this.#wipTimer = setInterval(() => {
      if (this.wip().some((loop) => loop.count > 0)) this.#emitWip()
    }, WIP_INTERVAL_MS / 4)
  }

  get stopped(): boolean {
    return this.#stopped
  }

  async work(name: string, args: unknown[]): Promise<string> {
    assert(name, 'queue name is required')
    checkName(name)
    const [given, handler] = args.length === 1 ? [{}, args[0]] : [args[0] ?? {}, args[1]]
    assert(typeof handler === 'function', 'expected callback to be a function')
    checkWorkOptions(given)
    const options: WorkOptions = { ...given }
    const { localConcurrency = 1 } = options
    if (options.transactional) {
      // A queue that cannot be read now is left to the check of each batch.
      const queue = await this.#session.readQueue(name).catch(() => undefined)
      if (this.#stopped) throw new Error(STOPPED)
      this.#checkPool(localConcurrency)
      if (queue) checkTransactionLimit(options, parseFloat(queue.spec.expire_in))
    }

    const work: Work = { session: this.#session, name, options, handler: handler as Work['handler'] }
    const groups = this.#groups.get(name) ?? new LocalGroups()
    if (options.localGroupConcurrency) this.#groups.set(name, groups)
    const supply = new Supply(work, groups)
    let workId: string | undefined
    for (let count = 0; count < localConcurrency; count++) {
      const loop = new Loop(work, workId, supply, this.#drains, () => this.#emitWip())
      workId = loop.wip.workId
      this.#loops.add(loop)
      void loop.done.finally(() => this.#loops.delete(loop))
    }
    return workId!
  }

  async offWork(name: string, { id, wait }: OffWorkOptions): Promise<void> {
    const loops = [...this.#loops].filter(({ wip }) => wip.name === name && (!id || id === wip.id || id === wip.workId))
    for (const loop of loops) loop.stop()
    if (wait) await Promise.allSettled(loops.map((loop) => loop.done))
  }

  notify(id: string): void {
    for (const loop of this.#loops) if (loop.wip.id === id) loop.notify()
  }

  notifyQueue(name: string): void {
    for (const loop of this.#loops) if (loop.wip.name === name) loop.notify()
  }

  drain(request: DrainRequest): Promise<DrainResult> {
    return this.#drains.run(request)
  }

  wip(): WipData[] {
    return [...this.#loops].map((loop) => ({ ...loop.wip })).filter((wip) => wip.state !== 'stopped')
  }

  /** Stops every loop, and fails the jobs whose handlers are still running after `timeoutMs`. */
  async stop(timeoutMs: number): Promise<void> {
    this.#stopped = true
    clearInterval(this.#wipTimer)
    const loops = [...this.#loops]
    for (const loop of loops) loop.stop()
    const stopped = Promise.allSettled(loops.map((loop) => loop.done))
    if (await until(now() + timeoutMs, stopped)) return
    for (const loop of loops) loop.abandon()
    if (await until(now() + STOP_MARGIN_MS, stopped)) return
    for (const loop of loops) loop.giveUp()
  }

  #emitWip(): void {
    if (performance.now() - this.#lastWip < WIP_INTERVAL_MS) return
    this.#lastWip = performance.now()
    this.#session.host.events.emit('wip', this.wip())
  }

  #checkPool(added: number): void {
    const { db, config } = this.#session.host
    assert(
      typeof db?.beginTransaction === 'function' && config.dataDir === undefined,
      "transactional workers require the server's PostgreSQL database: pass connectionString, or a db adapter implementing beginTransaction"
    )
    const { max = DEFAULT_POOL_SIZE } = config
    const transactionalWorkers = added + this.wip().filter((wip) => wip.options.transactional).length
    if (config.db || transactionalWorkers <= max) return
    const message =
      `${transactionalWorkers} transactional workers share a pool of ${max} connections, so some will wait for one ` +
      'while they hold a job. Raise max, or lower localConcurrency.'
    this.#session.warn('transactional_pool_headroom', message, { max, transactionalWorkers })
  }
}
