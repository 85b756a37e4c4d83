/** The stream of `Task.run`, which a test reads as an array. */

import { isDeepStrictEqual } from 'node:util'

import { BYTES_IN_CHUNK, chunkJson, type Origin, type StepSource } from '../worker/chunks.js'
import type { StepStream } from '../worker/steps/local.js'
import { SurrogateJoiner, type StepName } from '../worker/surrogates.js'

/** @internal */
export class LocalStream implements StepStream {
  readonly #task: string
  readonly #values: unknown[]
  /** The step of each of the values, by its index. */
  readonly #steps: (StepSource | undefined)[] = []
  readonly #joiner = new SurrogateJoiner((json, { step }) => {
    this.#steps[this.#values.length] = step
    this.#values.push(JSON.parse(json))
  })
  /** The greatest `after` of a chunk outside steps, in all runs and in those that have ended. */
  #lastAfter = -1
  #keptAfter = -1

  constructor(task: string, values: unknown[]) {
    this.#task = task
    this.#values = values
  }

  /** Without an origin, an earlier run has emitted the chunk. */
  emit(value: unknown, origin: Origin | undefined): void {
    if (value === undefined || !origin) return
    if (origin.after !== undefined && origin.after <= this.#keptAfter) return
    this.#lastAfter = origin.after ?? this.#lastAfter
    const json = chunkJson(value)
    if (json === undefined) process.emitWarning(`task ${this.#task}: ${BYTES_IN_CHUNK}`)
    else this.#joiner.write(value, json, origin)
  }

  endStep(step: StepName): void {
    this.#joiner.endStep(step)
  }

  discard(step: StepSource): void {
    this.endStep(step)
    for (let index = this.#steps.length - 1; index >= 0; index--) {
      if (!isDeepStrictEqual(this.#steps[index], step)) continue
      this.#steps.splice(index, 1)
      this.#values.splice(index, 1)
    }
  }

  endRun(): void {
    this.#keptAfter = this.#lastAfter
  }

  end(): void {
    this.#joiner.end()
  }
}
