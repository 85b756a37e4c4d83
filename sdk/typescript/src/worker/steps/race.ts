/** `job.race`. It awaits its branches for as long as it is undecided and is awaited itself. */

import { CallPromise, type ThenCallback, type Source } from './call.js'

export class Race implements Source {
  readonly promise: Promise<unknown>
  hasEnded = false
  readonly #sources: Source[]
  #consumers = 1

  /** `onStillRunning` gets the index of each loser that cannot be ended, because it is more than one call or race. */
  constructor(
    branches: Promise<unknown>[],
    resultOf: (value: unknown, index: number) => unknown,
    onStillRunning: (index: number) => void
  ) {
    const undecided = new Map(branches.map((branch, index) => [index, CallPromise.sourceOf(branch)]))
    this.#sources = [...undecided.values()].filter((source) => source !== undefined)
    for (const source of this.#sources) source.enterRace?.()
    const outcomes = branches.map(async (branch, index) => {
      try {
        return resultOf(await branch, index)
      } finally {
        undecided.delete(index)
      }
    })
    const first = Promise.race(outcomes).finally(() => {
      if (this.#consumers > 0) for (const source of this.#sources) source.removeConsumer()
      this.#sources.length = 0
      this.hasEnded = true
      for (const [index, source] of undecided) if (source?.hasEnded ?? true) onStillRunning(index)
    })
    this.promise = CallPromise.of(this, true, (resolve) => resolve(first))
  }

  addConsumer(): void {
    this.#consumers += 1
    if (this.#consumers === 1) for (const source of this.#sources) source.addConsumer()
  }

  removeConsumer(): void {
    this.#consumers -= 1
    if (this.#consumers === 0) for (const source of this.#sources) source.removeConsumer()
  }

  noteThenCallback(callback: ThenCallback): void {
    for (const source of this.#sources) source.noteThenCallback(callback)
  }
}
