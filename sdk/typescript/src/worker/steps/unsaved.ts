/**
 * What a handler has received but the journal lacks: its input, failures, and the order of sleeps and waits. They are
 * saved only before something can depend on them, so a failure that ends the attempt first is always retried.
 */

import type { Call } from './call.js'
import type { Journal, Write } from './types.js'

export class Unsaved {
  readonly outcomes = new Map<Call, Write>()
  readonly #journal: Journal
  #input: Write | undefined
  /** The writes that cancel the losers of races, which is safe only once the winners are stored. */
  #cancellations: (() => Promise<void>)[] = []
  /** The receipts of stored failures that nothing depends on yet. Once one is saved, a manual retry no longer reopens it. */
  readonly #withheld = new Map<Call, Write>()
  #saving: Promise<void> | undefined

  constructor(journal: Journal) {
    this.#journal = journal
  }

  get hasFailureOrLoser(): boolean {
    return this.#cancellations.length > 0 || [...this.outcomes.keys()].some(({ kind }) => kind === 'run')
  }

  /** The latest save, while it is in flight. */
  get saving(): Promise<void> | undefined {
    return this.#saving
  }

  addInput(write: Write | undefined): void {
    this.#input = write
  }

  add(call: Call, write: Write): void {
    // A step's stored failure fixes the order of what came before it.
    if (write.error) this.noteDependent()
    if (call.kind !== 'wait' && call.stored?.order === 0 && (call.kind === 'run' || call.isFailedWait))
      this.#withheld.set(call, write)
    else this.outcomes.set(call, write)
  }

  /** Notes that the handler has started something that can depend on all that it has seen. */
  noteDependent(): void {
    for (const [call, write] of this.#withheld) this.outcomes.set(call, write)
    this.#withheld.clear()
  }

  addCancellation(cancel: () => Promise<void>): void {
    this.#cancellations.push(cancel)
  }

  /** Stores everything so far. It returns no promise if there is nothing to wait for. */
  save(): Promise<void> | undefined {
    if (!this.#input && this.outcomes.size === 0 && this.#cancellations.length === 0) return this.#saving
    const saving = this.#saveAfter(this.#saving).then(() => {
      if (this.#saving === saving) this.#saving = undefined
    })
    this.#saving = saving
    return saving
  }

  async store(call: Call, write: Write): Promise<void> {
    call.noteStored((await this.#journal.store(write)) ?? call.stored)
  }

  async #saveAfter(earlier: Promise<void> | undefined): Promise<void> {
    const input = this.#input
    const outcomes = [...this.outcomes]
    const cancellations = this.#cancellations
    this.#input = undefined
    this.outcomes.clear()
    this.#cancellations = []
    await earlier
    if (input) await this.#journal.store(input)
    await Promise.all(outcomes.map(([call, write]) => this.store(call, write)))
    await Promise.all(cancellations.map((cancel) => cancel()))
  }
}
