/** The outcome of each item of an import: counted, printed if it stays behind, and otherwise added to the ledger. */

import { AssertionError } from 'node:assert'
import { MillpondError } from '../base/errors.js'
import type { Ledger } from './ledger.js'

const KINDS = ['queue', 'subscription', 'schedule', 'job'] as const

export type Kind = (typeof KINDS)[number]

/** `present`: the destination already had the item. `expired`: pg-boss is due to delete it, so it needs no remedy. */
export type Outcome = 'imported' | 'present' | 'expired' | { skipped: string }

/** The statuses with which the server refuses one item, as opposed to failing as a whole. */
const REFUSALS = [400, 404, 409, 413, 422]

export class Report {
  readonly #ledger: Ledger
  readonly #counts = new Map(KINDS.map((kind) => [kind, { imported: 0, present: 0, skipped: 0, expired: 0 }]))

  constructor(ledger: Ledger) {
    this.#ledger = ledger
  }

  get skippedAny(): boolean {
    return [...this.#counts.values()].some((counts) => counts.skipped > 0)
  }

  /** Imports items that succeed or fail together, unless an earlier import has. Returns false if they were skipped. */
  async import(kind: Kind, labels: string[], copy: () => Promise<Outcome> | Outcome): Promise<boolean> {
    const counts = this.#counts.get(kind)!
    const entries = labels.map((label) => `${kind} ${label}`)
    if (entries.every((entry) => this.#ledger.has(entry))) {
      counts.present += entries.length
      return true
    }
    const outcome = await attempt(copy)
    for (const entry of entries) {
      if (outcome === 'expired') console.log(`expired ${entry}: its retention has ended, so it is not imported`)
      else if (typeof outcome === 'string') this.#ledger.add(entry)
      else console.log(`skipped ${entry}: ${outcome.skipped}`)
    }
    counts[typeof outcome === 'string' ? outcome : 'skipped'] += entries.length
    return typeof outcome === 'string'
  }

  /** Makes the outcomes so far survive an interruption. */
  save(): Promise<void> {
    return this.#ledger.save()
  }

  printTotals(): void {
    for (const [kind, { imported, present, skipped, expired }] of this.#counts) {
      const totals = `${kind}s: ${imported} imported, ${present} already present, ${skipped} skipped`
      console.log(expired > 0 ? `${totals}, ${expired} expired` : totals)
    }
  }
}

async function attempt(copy: () => Promise<Outcome> | Outcome): Promise<Outcome> {
  try {
    return await copy()
  } catch (error) {
    const refused = error instanceof MillpondError && REFUSALS.includes(error.status ?? 0)
    if (refused || error instanceof AssertionError) return { skipped: error.message }
    throw error
  }
}
