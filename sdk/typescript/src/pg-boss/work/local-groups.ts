/** `localGroupConcurrency`: the active jobs per group of one queue, counted across this instance's workers. */

import type { FetchedJob } from '../../wire/generated.js'
import type { GroupConcurrencyConfig } from '../types/index.js'

export class LocalGroups {
  /** `refused` is set while a job of the group has been turned away and no slot has freed since. */
  readonly #groups = new Map<string, { active: number; refused: boolean }>()
  readonly #listeners = new Set<() => void>()

  /** Calls `listener` whenever `saturated` may have changed, until the returned function is called. */
  subscribe(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }

  /** Returns the groups whose jobs a fetch should skip. */
  saturated(limit: GroupConcurrencyConfig): string[] {
    const highest = Math.max(limit.default, ...Object.values(limit.tiers ?? {}))
    return [...this.#groups].flatMap(([id, { active, refused }]) => (refused || active >= highest ? [id] : []))
  }

  /** Takes a slot for the job, or returns false if its group has none. */
  admit({ group }: FetchedJob, { default: fallback, tiers }: GroupConcurrencyConfig): boolean {
    if (group === undefined) return true
    const limit = tiers && group.tier && Object.hasOwn(tiers, group.tier) ? tiers[group.tier]! : fallback
    const state = this.#groups.get(group.id) ?? { active: 0, refused: false }
    this.#groups.set(group.id, state)
    state.refused = state.active >= limit
    if (!state.refused) state.active += 1
    this.#listeners.forEach((listener) => listener())
    return !state.refused
  }

  release({ group }: FetchedJob): void {
    const state = group && this.#groups.get(group.id)
    if (!state) return
    state.refused = false
    if (--state.active === 0) this.#groups.delete(group.id)
    this.#listeners.forEach((listener) => listener())
  }
}
