import { setTimeout as sleep } from 'node:timers/promises'

/** How long a test waits for something that must happen. Only a hang reaches it, however slow the machine is. */
export const DEADLINE_MS = 120_000

/** Polls until `condition` returns a truthy value, and returns it. */
export async function eventually(what, condition, timeoutMs = DEADLINE_MS) {
  const deadline = performance.now() + timeoutMs
  for (let polls = 0; ; polls++) {
    const value = await condition()
    if (value) return value
    if (performance.now() > deadline) throw new Error(`timed out waiting until ${what}`)
    // A long wait polls less often, because a check can cost a request or a database connection.
    await sleep(polls < 25 ? 20 : 100)
  }
}

/**
 * Fails unless `promise` settles before a chain of timers with these delays. One event loop fires timers in order
 * however slow the machine is, so this tests a deadline that needs no I/O without measuring time.
 */
export async function beforeTimers(promise, ...delaysMs) {
  const ended = new AbortController()
  const chain = async () => {
    for (const delayMs of delaysMs) await sleep(delayMs, undefined, { signal: ended.signal })
    throw new Error(`still waiting after ${delaysMs.join(' + ')} ms`)
  }
  try {
    return await Promise.race([promise, chain()])
  } finally {
    ended.abort()
  }
}
