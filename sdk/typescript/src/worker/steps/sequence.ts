/**
 * Delivers outcomes to a handler one at a time, each in a tick of its own, so that its path depends only on their order.
 * Stored outcomes keep their order, and new ones follow.
 */

import { clearTimeout, endOfTick, setTimeout } from '../../base/clock.js'
import type { Call } from './call.js'
import type { History } from './history.js'
import type { StoredStep } from './types.js'

/** A gap is a stored outcome that the handler does not ask for. After this many timeouts, no gap delays the run. */
const GAPS_MAX = 5

/** A call's place in the order. Later turns wait until its outcome is ready, which sets `deliver`. */
interface Turn {
  call: Call
  order: number
  deliver?: () => void
}

export interface SequenceEvents {
  /** Runs when the handler has reacted to everything so far. */
  onTick(): void
  /** Runs when no outcome is left to deliver or to wait for. */
  onEmpty(): void
  /** Returns how long the handler may take to ask for its next stored outcome, since it can await other things. */
  graceMs(): number
  /** Runs when that time has passed, and returns whether to go on without the step. */
  onOverdue(missing: StoredStep, isBlocking: boolean): boolean
  /** Runs when the handler has gone past a stored step for good. */
  onSkipped(missing: StoredStep): void
}

export class Sequence {
  /** The call to whose outcome the handler is reacting. */
  current: Call | undefined
  /** The number of outcomes that the handler has received. */
  position = 0
  /** The greatest order among them. */
  receivedOrder = 0
  readonly #history: History
  readonly #events: SequenceEvents
  /** Sorted by order. */
  readonly #turns: Turn[] = []
  readonly #turnOf = new Map<Call, Turn>()
  /** The new outcomes that have no order yet. */
  readonly #arrivals = new Map<Call, (order: number) => void>()
  #lastOrder: number
  /** The outcomes before this order are no longer expected. */
  #passedOrder = 0
  /** The last gap whose grace period has expired, and whether the next outcome may be delivered despite it. */
  #overdue: { order: number; letsOnePass: boolean } | undefined
  #skippedGaps = 0
  #holds = 0
  #isScheduled = false
  #grace: NodeJS.Timeout | undefined

  constructor(history: History, events: SequenceEvents) {
    this.#history = history
    this.#events = events
    this.#lastOrder = history.lastOrder
  }

  /** Gives a stored outcome its place. */
  replay(call: Call, order: number): void {
    const turn = { call, order }
    this.#turns.splice(this.#turns.findLastIndex((each) => each.order <= order) + 1, 0, turn)
    this.#turnOf.set(call, turn)
  }

  /** Gives a new outcome its place, and returns its order. */
  arrive(call: Call): Promise<number> {
    this.schedule()
    return new Promise((resolve) => this.#arrivals.set(call, resolve))
  }

  /** Gives a new outcome its place at once, ahead of any that a request in flight may reveal. */
  append(call: Call): number {
    this.#lastOrder += 1
    this.replay(call, this.#lastOrder)
    return this.#lastOrder
  }

  /** Calls `deliver` in the call's turn, unless it has been removed. */
  offer(call: Call, deliver: () => void): void {
    const turn = this.#turnOf.get(call)
    if (turn) turn.deliver = deliver
    this.schedule()
  }

  remove(call: Call): void {
    const turn = this.#turnOf.get(call)
    if (turn) this.#turns.splice(this.#turns.indexOf(turn), 1)
    this.#turnOf.delete(call)
    this.#arrivals.delete(call)
    this.schedule()
  }

  /** Awaits a request that can reveal an earlier outcome, and gives no new outcome an order until it ends. */
  async hold<T>(request: Promise<T>): Promise<T> {
    this.#holds += 1
    try {
      return await request
    } finally {
      this.#holds -= 1
      this.schedule()
    }
  }

  skipMissing(): void {
    this.#history.skipMissing()
    this.schedule()
  }

  schedule(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    void endOfTick().then(() => this.#advance())
  }

  #advance(): void {
    this.#isScheduled = false
    this.current = undefined
    this.#events.onTick()
    const firstOrder = this.#turns[0]?.order ?? Infinity
    const missing = this.#history.missingAfter(this.#passedOrder)
    const missingOrder = missing ? this.#history.dueOrder(missing) : Infinity
    const hasGap = missingOrder < firstOrder && !this.#overdue?.letsOnePass
    if (this.#holds === 0 && (hasGap || firstOrder > this.#history.lastOrder)) this.#orderArrivals()
    if (hasGap) {
      this.#grace ??= setTimeout(() => this.#onOverdue(), this.#events.graceMs())
      return
    }
    clearTimeout(this.#grace)
    this.#grace = undefined
    const [turn] = this.#turns
    if (!turn) return this.#events.onEmpty()
    if (!turn.deliver) return
    this.current = turn.call
    this.position += 1
    this.receivedOrder = Math.max(this.receivedOrder, turn.order)
    if (this.#overdue) this.#overdue.letsOnePass = false
    this.remove(turn.call)
    turn.deliver()
  }

  #onOverdue(): void {
    this.#grace = undefined
    const missing = this.#history.missingAfter(this.#passedOrder)
    const isBlocking = this.#turns.length + this.#arrivals.size > 0
    if (missing && this.#events.onOverdue(missing, isBlocking)) this.#skipGap(missing)
    this.schedule()
  }

  /** Lets one outcome pass, in case a deploy has added a step. If the gap remains, a deploy has removed its steps. */
  #skipGap(missing: StoredStep): void {
    const order = this.#history.dueOrder(missing)
    const isRemoved = this.#overdue?.order === order
    if (isRemoved) {
      this.#passedOrder = this.#turns[0]?.order ?? Infinity
      this.#events.onSkipped(missing)
    }
    this.#overdue = { order, letsOnePass: !isRemoved }
    this.#skippedGaps += 1
    if (this.#skippedGaps === GAPS_MAX) this.#history.skipMissing()
  }

  #orderArrivals(): void {
    if (this.#arrivals.size === 0) return
    for (const [call, resolve] of [...this.#arrivals].sort(([a], [b]) => compareEnds(a, b))) resolve(this.append(call))
    this.#arrivals.clear()
  }
}

/** Sleeps and waits can have ended long ago, so they come first, in the order in which they ended. */
function compareEnds(a: Call, b: Call): number {
  const timeOf = ({ kind, stored }: Call) =>
    kind === 'run' ? Number.MAX_VALUE : Number(stored?.signalTime ?? stored?.endTime)
  return timeOf(a) - timeOf(b) || (a.stored?.signalNumber ?? 0) - (b.stored?.signalNumber ?? 0)
}
