/** Generated IDs. Ascending IDs and keys keep the server's index inserts at the end of the index. */

const COUNTER_MAX = 0xfff
const UUID = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i

let millisecond = -1
let counter = 0
let prefix = ''
let randomUUID = (): string => crypto.randomUUID()

/** @internal Replaces the global source, which an application's tests can lack or stub. */
export function useRandomUuids(source: () => string): void {
  randomUUID = source
}

/** Returns a UUIDv7 that sorts after all earlier ones of this process, even if the clock steps back. */
export function newJobId(): string {
  // A test's fake clock can be at or before the epoch.
  const now = Math.max(Math.floor(Date.now()) || 0, 0)
  if (now > millisecond || counter === COUNTER_MAX) {
    millisecond = Math.max(now, millisecond + 1)
    counter = 0
    const time = millisecond.toString(16).padStart(12, '0')
    prefix = `${time.slice(0, 8)}-${time.slice(8)}-`
  } else {
    counter += 1
  }
  // The last two groups of a UUIDv4 are the variant and 62 random bits, as in a UUIDv7.
  return prefix + (0x7000 | counter).toString(16) + randomUUID().slice(18)
}

/** Returns an ID as the server does. It also accepts capitals, and the 32 digits of a step's idempotency key. */
export function canonicalJobId(id: string): string {
  return id.toLowerCase().replace(/^(\w{8})(\w{4})(\w{4})(\w{4})(\w{12})$/, '$1-$2-$3-$4-$5')
}

export function isJobId(value: unknown): boolean {
  return typeof value === 'string' && UUID.test(canonicalJobId(value))
}

/** Returns an idempotency key that the server keeps for only ten minutes. */
export function retryKey(): string {
  return `millpond-retry-${newJobId()}`
}
