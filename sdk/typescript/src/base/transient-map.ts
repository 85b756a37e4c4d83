/**
 * A long-lived map of short-lived entries. A `Map` that resizes links its old table to the new one, so once V8 has
 * promoted one table, every later table and its deleted entries survive until a full collection. Copying the map
 * from time to time ends that chain.
 */

const DELETIONS_PER_COPY_MIN = 64

export class TransientMap<K, V> {
  #entries = new Map<K, V>()
  #deletions = 0

  get size(): number {
    return this.#entries.size
  }

  get(key: K): V | undefined {
    return this.#entries.get(key)
  }

  set(key: K, value: V): void {
    this.#entries.set(key, value)
  }

  delete(key: K): void {
    this.#entries.delete(key)
    if (++this.#deletions < Math.max(this.size, DELETIONS_PER_COPY_MIN)) return
    this.#entries = new Map(this.#entries)
    this.#deletions = 0
  }

  values(): V[] {
    return [...this.#entries.values()]
  }
}
