/**
 * Drains workers on SIGTERM and SIGINT. A listener disables Node's default of exiting, so the signal is raised again
 * afterwards, unless the application listens too and so decides itself when to exit.
 */

import { constants } from 'node:os'

import { now } from '../base/clock.js'
import { restoreTerminal } from './terminal.js'

/** nodemon restarts a process with it. It has other uses, so it stops workers only if it would kill the process. */
const RESTART = 'SIGUSR2'
const SIGNALS = ['SIGTERM', 'SIGINT', RESTART] as const
/** A signal to a process group arrives twice if a parent such as npm also forwards it. */
const ECHO_MS = 100
/** Marks the listener of every copy of the SDK in the process. */
const OURS = Symbol.for('millpond.signal listener')

export interface Drainable {
  /** Stops gracefully, or with a timeout of 0 at once. If the process `exits`, so do the client's other workers. */
  stop(exits: boolean, options?: { timeoutMs: 0 }): Promise<void>
  /** Closes the client. */
  close(): Promise<void>
}

const members = new Set<Drainable>()
let draining: { since: number; members: Drainable[]; exits: boolean; exiting?: Promise<unknown> } | undefined

const listener = Object.assign((signal: NodeJS.Signals) => void onSignal(signal), { [OURS]: true })

/** Drains `member` on a signal, until the result is called. */
export function drainOnSignals(member: Drainable): () => void {
  members.add(member)
  updateListeners()
  return () => {
    members.delete(member)
    updateListeners()
  }
}

function updateListeners(): void {
  const isNeeded = members.size > 0 || draining !== undefined
  for (const signal of SIGNALS) {
    if (!isNeeded) process.off(signal, listener)
    // It runs first, while the application's `once` listeners can still be counted.
    else if (!process.listeners(signal).includes(listener)) process.prependListener(signal, listener)
  }
}

async function onSignal(signal: NodeJS.Signals): Promise<void> {
  const exits = !applicationListens(signal)
  if (signal === RESTART && !exits) return
  if (draining) {
    // An application that has cleaned up, as NestJS does, removes its listener and raises the signal again to exit.
    if (exits && !draining.exits) {
      draining.exits = true
      draining.exiting = Promise.allSettled(draining.members.map((member) => member.stop(true)))
    } else if (now() - draining.since > ECHO_MS)
      for (const member of draining.members) void member.stop(draining.exits, { timeoutMs: 0 })
    return
  }
  const drain = { since: now(), members: [...members], exits }
  draining = drain
  const options = signal === RESTART ? ({ timeoutMs: 0 } as const) : undefined
  await Promise.allSettled(drain.members.map((member) => member.stop(exits, options)))
  // Closing would cut the wait for the client's other workers to its own default.
  await draining.exiting
  if (drain.exits) await Promise.allSettled(drain.members.map((member) => member.close()))
  draining = undefined
  updateListeners()
  if (!drain.exits) return
  // Workers that started during the drain are drained too.
  if (members.size > 0) return onSignal(signal)
  // Another copy of the SDK is still draining, and raises the signal when it is done.
  if (process.listeners(signal).some((each) => OURS in each)) return
  // The first process of a container ignores signals for which it has no listener.
  if (process.pid === 1) process.exit(128 + constants.signals[signal])
  restoreTerminal()
  process.kill(process.pid, signal)
}

/** Many libraries load `signal-exit`, whose listeners also leave the exit to any other listener. */
function applicationListens(signal: NodeJS.Signals): boolean {
  const emitters = [
    Reflect.get(globalThis, Symbol.for('signal-exit emitter')),
    Reflect.get(process, '__signal_exit_emitter__')
  ] as ({ count?: number } | undefined)[]
  const passiveCount = emitters.reduce((sum, emitter) => sum + (emitter?.count ?? 0), 0)
  return process.listeners(signal).filter((each) => !(OURS in each)).length > passiveCount
}
