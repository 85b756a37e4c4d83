/** Spies let an application's tests wait until a job that this instance sends or works reaches a state. */

export type JobSpyState = 'created' | 'active' | 'completed' | 'failed'
export type JobDataSelector<T = object> = (data: T) => boolean
export type JobSelector<T = object> = (job: SpyJob<T>) => boolean

export interface SpyJob<T = object> {
  id: string
  name: string
  data: T
  state: JobSpyState
  output?: object
}

export interface JobSpyInterface<T = object> {
  /** Forgets the recorded jobs and the pending waits. */
  clear(): void
  /** Resolves when a job with matching data reaches `state`, or at once if one already has. */
  waitForJob(selector: JobDataSelector<T>, state: JobSpyState): Promise<SpyJob<T>>
  waitForJobWithId(id: string, state: JobSpyState): Promise<SpyJob<T>>
}

/** The spy of one queue. It stores and returns copies, so later changes to a payload do not affect it. */
export class Spy implements JobSpyInterface<unknown> {
  readonly #name: string
  readonly #seen = new Map<string, SpyJob<unknown>>()
  readonly #waiters = new Map<JobSelector<unknown>, (job: SpyJob<unknown>) => void>()

  constructor(name: string) {
    this.#name = name
  }

  clear(): void {
    this.#seen.clear()
    this.#waiters.clear()
  }

  waitForJob(selector: JobDataSelector<unknown>, state: JobSpyState): Promise<SpyJob<unknown>> {
    return this.#wait((job) => job.state === state && selector(job.data))
  }

  waitForJobWithId(id: string, state: JobSpyState): Promise<SpyJob<unknown>> {
    return this.#wait((job) => job.state === state && job.id === id)
  }

  record(id: string, data: unknown, state: JobSpyState, output?: unknown): void {
    const job = structuredClone({ id, name: this.#name, data, state, output: (output ?? undefined) as object })
    this.#seen.set(`${state} ${id}`, job)
    for (const [matches, resolve] of this.#waiters) {
      if (!matches(job)) continue
      this.#waiters.delete(matches)
      resolve(structuredClone(job))
    }
  }

  #wait(matches: JobSelector<unknown>): Promise<SpyJob<unknown>> {
    return new Promise((resolve) => {
      const seen = [...this.#seen.values()].find(matches)
      if (seen === undefined) this.#waiters.set(matches, resolve)
      else resolve(structuredClone(seen))
    })
  }
}
