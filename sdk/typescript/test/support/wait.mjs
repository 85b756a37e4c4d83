import { setTimeout as sleep } from 'node:timers/promises'

/** Polls until `condition` returns a truthy value, and returns it. The deadline only detects a hang. */
export async function eventually(what, condition, timeoutMs = 60_000) {
  const deadline = performance.now() + timeoutMs
  for (;;) {
    const value = await condition()
    if (value) return value
    if (performance.now() > deadline) throw new Error(`timed out waiting until ${what}`)
    await sleep(20)
  }
}
