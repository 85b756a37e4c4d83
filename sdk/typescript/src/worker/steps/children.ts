/** What `job.call` and `job.callAll` add to a wait: sending the children, and reading their outcomes. */

import { SnoozeError } from '../delays.js'
import type { Call, Outcome } from './call.js'
import { refusal } from './checks.js'
import { CallError, CallTimeoutError } from './errors.js'
import type { StepRunner } from './runner.js'
import type { ChildOutcome, Children, ChildStore, StoredStep } from './types.js'

/** Returns whether a wait is stored, with all of its children if it has any. */
export function isCreated({ stored }: Call): boolean {
  if (!stored || stored.superseded) return false
  return stored.state !== 'pending' || stored.call?.started === stored.call?.total
}

/** Sends the children that the server lacks. Returns false if it stops early. */
export async function sendChildren(runner: StepRunner, call: Call, children: Children): Promise<boolean> {
  try {
    do {
      runner.throwIfHalted()
      const offset = call.stored?.superseded ? 0 : (call.stored?.call?.started ?? 0)
      call.noteStored(await runner.journal.children.send(call, children, offset))
      if (isCreated(call)) return true
      if (!children.detached && (runner.hasThrown || call.hasLostRace)) {
        runner.forget(call)
        return false
      }
    } while (!runner.rules.mustStop)
    runner.decline(call)
  } catch (error) {
    if (!(error instanceof SnoozeError)) throw error
    runner.decline(call, error)
  }
  return false
}

/** Returns the outcome of an ended call. It never rejects, because the call can still lose a race. */
export async function outcomeOfCall(store: ChildStore, step: StoredStep, children: Children): Promise<Outcome> {
  try {
    return await readOutcome(store, step, children)
  } catch (error) {
    return { error, halts: true }
  }
}

async function readOutcome(store: ChildStore, step: StoredStep, { returns }: Children): Promise<Outcome> {
  const { name, state, call, result } = step
  if (state === 'timed_out') return { error: new CallTimeoutError(name) }
  if (call?.error) throw refusal(name, call.error, 'call')
  const throws = state === 'failed' && returns !== 'settled'
  const pages = result ? [[result as ChildOutcome]] : store.read(step, throws ? 'unsuccessful' : undefined)
  const results: unknown[] = []
  const errors: CallError[] = []
  for await (const page of pages) {
    for (const child of page) {
      if (child.state === 'completed') {
        const value = child.null_output ? null : child.output
        results.push(returns === 'settled' ? { status: 'fulfilled', value } : value)
      } else {
        const error = new CallError(name, { ...child, state: child.state }, call?.failed)
        if (returns !== 'settled') return { error }
        errors.push(error)
        results.push({ status: 'rejected', reason: error })
      }
    }
  }
  if (results.length !== call?.total) throw refusal(name, 'the outcomes of its children are no longer stored', 'call')
  return { value: returns === 'one' ? results[0] : results, errors }
}
