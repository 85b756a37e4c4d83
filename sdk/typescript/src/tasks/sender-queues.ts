/** Creates the queues that tasks send to, and their limits. It never changes one that exists. */

import { warn } from '../base/connect-options.js'
import { hasCode, invalidField, MillpondError } from '../base/errors.js'
import { call } from '../http/api.js'
import type { Connection } from '../http/connection.js'
import { isUnknownField, namingUnsupported, rethrowUnsupported } from '../http/server.js'
import type * as T from '../wire/types.js'
import { hasConcurrency, hasRate, Limit, sendLimits, type LimitDeclaration } from './limit.js'
import { createQueue } from './older-server.js'
import type { SendSettings } from './sending.js'

const QUEUES_PER_REQUEST = 1000
/** The statuses with which an older server or a proxy refuses the route. */
const NO_ROUTE = [403, 404, 405]

type Mode = 'ensure' | 'apply' | 'renew'

interface Declaration {
  workerId: string | undefined
  mode: Mode
  queues: { queue: string }[]
  limits: object[] | undefined
}

interface Declared {
  results: { queue: string; warnings: string[] }[]
}

/** Returns the queues that receive copies of jobs with these options. */
export function linkedQueues({ deadLetter, onComplete, onFailure }: T.JobOptions): string[] {
  return deadLetter || onComplete || onFailure
    ? [deadLetter, onComplete, onFailure].filter((name): name is string => !!name)
    : []
}

export class SenderQueues {
  /** The limits that the client has declared, by name. */
  readonly limits = new Map<string, Limit>()
  /** Whether the server has accepted the latest declaration of workflows. */
  acceptsWorkflows = false
  readonly #connection: Connection
  readonly #settingsOf: (name: string) => SendSettings | undefined
  /** The queues that are being created, and with `true` those that are assumed to exist. */
  readonly #known = new Map<string, Promise<void> | true>()

  constructor(connection: Connection, settingsOf: (name: string) => SendSettings | undefined) {
    this.#connection = connection
    this.#settingsOf = settingsOf
  }

  /** Returns a limit that is not in `limits` yet. */
  newLimit(name: string, options?: LimitDeclaration): Limit {
    return new Limit(this.#connection, name, options, this.limits, () => this.declareLimits('ensure', [name]))
  }

  /**
   * Returns a task's `defaultCost` if it exceeds the limit that is declared here. It is then sent with each job for the
   * server to refuse, since no worker could declare it.
   */
  excessCost(task: string): number | undefined {
    const { limit, cost } = this.optionsOf(task)
    return limit && cost && cost > (this.limits.get(limit)?.options?.max ?? Infinity) ? cost : undefined
  }

  /** Returns whether a task's limit has a concurrency. One that is neither declared here nor readable may have one. */
  async mayShareConcurrency(task: string, signal: AbortSignal): Promise<boolean> {
    const { limit } = this.optionsOf(task)
    if (!limit) return false
    const read = () => call<T.LimitInfo>(this.#connection, 'GET', `/limits/${limit}`, { untraced: true, signal })
    const options = this.limits.get(limit)?.options ?? (await read().catch(() => undefined))
    return !options || hasConcurrency(options)
  }

  /** Throws if a task has a cost that its limit would ignore. The limit can be declared after the task. */
  #checkCost(task: string): void {
    const { limit, cost: defaultCost } = this.optionsOf(task)
    const options = limit ? this.limits.get(limit)?.options : undefined
    if (!options || hasRate(options)) return
    const expected = `none, because the limit ${limit} of task ${task} has no max and perMs`
    const cost = this.#settingsOf(task)?.cost
    if (cost) throw invalidField('cost', cost, expected)
    if (typeof defaultCost === 'number') throw invalidField('defaultCost', defaultCost, expected)
  }

  /** Runs `send` once its queues exist, and again if one has been deleted. */
  async sendTo<Result>(names: readonly string[], send: () => Promise<Result>): Promise<Result> {
    for (const name of names) {
      const known = this.#known.get(name) ?? this.#createFirst(name)
      if (known !== true) await known
    }
    try {
      return await send()
    } catch (error) {
      if (!isMissingQueue(error)) throw error
      await this.ensure(this.withLinked(names))
      // An error of SQL, which has no status, has aborted the caller's transaction.
      if (error.status === undefined || error.sentCount) throw error
      return send()
    }
  }

  /** Forgets which queues exist, because the client has moved to another server. */
  forget(): void {
    this.#known.clear()
  }

  protected noteExists(name: string): void {
    this.#known.set(name, true)
  }

  #createFirst(name: string): Promise<void> {
    const exists = () => this.noteExists(name)
    const creating = this.ensure(this.withLinked([name])).then(exists, (error: unknown) => {
      // A key that may not create queues can still use a queue that exists.
      if (error instanceof MillpondError && error.status === 403) return exists()
      this.#known.delete(name)
      throw error
    })
    if (!this.#connection.isolatesCalls) this.#known.set(name, creating)
    return creating
  }

  protected async ensure(names: readonly string[]): Promise<void> {
    if (await this.declare('ensure', names)) return
    for (const name of names) await createQueue(this.#connection, name, this.optionsOf(name))
  }

  /** Returns false if the server lacks the route. That is not remembered, because a proxy's 404 can pass. */
  protected async declare(
    mode: Mode,
    names: readonly string[],
    workerId?: string,
    signal?: AbortSignal
  ): Promise<boolean> {
    const connection = this.#connection
    for (const name of names) this.#checkCost(name)
    for (let start = 0; start < names.length; start += QUEUES_PER_REQUEST) {
      const page = names.slice(start, start + QUEUES_PER_REQUEST)
      const queues = page.map((queue) => ({
        queue,
        options: { ...this.optionsOf(queue), priority: this.#settingsOf(queue)?.job.priority }
      }))
      const limits = this.#declarationsOf(queues.flatMap(({ options }) => options.limit ?? []))
      let declared: Declared
      try {
        declared = await this.#post({ workerId, mode, queues, limits }, signal)
      } catch (error) {
        const isRefused = error instanceof MillpondError && NO_ROUTE.includes(error.status ?? 0)
        if (isRefused && !hasCode(error, 'credential_scope')) return false
        throw namingQueue(namingUnsupported(error, ['deleteFailedAfterMs']), page)
      }
      for (const { queue, warnings } of declared.results) {
        for (const text of warnings)
          warn(await connection.route(), `task ${queue}: ${text}`, { type: 'declaration', queue })
      }
    }
    return true
  }

  /** A worker also names its workflows, so that the server can refuse one that still has the jobs of a task. */
  async #post(body: Declaration, signal: AbortSignal | undefined): Promise<Declared> {
    const post = (queues: Declaration['queues']) => this.#send({ ...body, queues }, signal)
    const isWorkflow = ({ queue }: { queue: string }) => this.#settingsOf(queue)?.version !== undefined
    if (body.mode === 'ensure' || !body.queues.some(isWorkflow)) return post(body.queues)
    try {
      const declared = await post(
        body.queues.map((each) => (isWorkflow(each) ? { ...each, workflows: [each.queue] } : each))
      )
      this.acceptsWorkflows = true
      return declared
    } catch (error) {
      if (!isUnknownField(error, 'workflows')) throw error
      this.acceptsWorkflows = false
      return post(body.queues)
    }
  }

  #send({ limits, ...rest }: Declaration, signal: AbortSignal | undefined): Promise<Declared> {
    return sendLimits((unset) => {
      const body = { ...rest, limits: limits?.map((limit) => ({ ...unset, ...limit })) }
      return call<Declared>(this.#connection, 'POST', '/jobs:declare', {
        body,
        idempotent: true,
        untraced: true,
        signal
      })
    })
  }

  /** Declares limits without a queue. */
  protected async declareLimits(
    mode: Mode,
    names: readonly string[],
    workerId?: string,
    signal?: AbortSignal
  ): Promise<void> {
    const limits = this.#declarationsOf(names)
    if (!limits) return
    await this.#send({ workerId, mode, queues: [], limits }, signal).catch((error: unknown) =>
      rethrowUnsupported(error, 'named limits')
    )
  }

  /** Leaves out the limits that are only named here, because an operator or another application sets them. */
  #declarationsOf(names: readonly string[]): object[] | undefined {
    const declared = [...new Set(names)].flatMap((name) => this.limits.get(name) ?? [])
    return declared.length > 0 ? declared.map(({ name, options }) => ({ name, ...options })) : undefined
  }

  protected optionsOf(name: string): T.JobQueueOptions {
    return this.#settingsOf(name)?.queue ?? {}
  }

  /** Returns the queues, each after those that it links to. */
  protected withLinked(names: readonly string[], seen = new Set<string>()): string[] {
    return names.flatMap((name) => {
      if (seen.has(name)) return []
      seen.add(name)
      return [...this.withLinked(linkedQueues(this.optionsOf(name)), seen), name]
    })
  }
}

/** Adds the names of the queues to an error of the server, in place of a position in the request. */
function namingQueue(error: unknown, names: readonly string[]): unknown {
  if (!(error instanceof MillpondError) || error.status === undefined) return error
  const [prefix = '', index] = /^queues\[(\d+)\]\.(?:options\.)?/.exec(error.field ?? '') ?? []
  const name = names[Number(index)] ?? names.join(', ')
  const ownName = (text: string) => text.replace(prefix, '').replace(/^cost\b/, 'defaultCost')
  const message = `cannot declare the job queue ${name}: ${ownName(error.message)}`
  return new MillpondError(error.code, message, { ...error, field: error.field && ownName(error.field) })
}

function isMissingQueue(error: unknown): error is MillpondError {
  if (!(error instanceof MillpondError)) return false
  return error.code === 'queue_not_found' || /\b(deadLetter|onComplete|onFailure)$/.test(error.field ?? '')
}
