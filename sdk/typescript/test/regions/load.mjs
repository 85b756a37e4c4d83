// A steady load on every region, which records what was sent and what was acknowledged.

import { setTimeout as sleep } from 'node:timers/promises'

import { eventually } from '../support/wait.mjs'

/** For each region. Sends overlap, because one can wait ten seconds for a stopped database. */
const IN_FLIGHT_MAX = 60
const RETRY_MS = 250

export class Load {
  /** Every message, as `{ name, region, kind, outcome, error }`. Only an acknowledged one has an outcome. */
  messages = []
  #kinds
  #inFlight = new Set()
  #timers
  #signal
  #lastError

  constructor(regions, senders, intervalMs, signal) {
    this.#signal = signal
    this.#kinds = senders.flatMap((sender) => [sender, { ...sender, name: `${sender.name} with keys`, hasKeys: true }])
    this.#timers = regions.map((region) => {
      let turn = 0
      return setInterval(() => {
        if ([...this.#inFlight].filter((send) => send.region === region).length >= IN_FLIGHT_MAX) return
        const send = { region, kind: this.#kinds[turn++ % this.#kinds.length] }
        this.#inFlight.add(send)
        this.#send(send).then(() => this.#inFlight.delete(send))
      }, intervalMs)
    })
    signal.addEventListener('abort', () => this.#timers.forEach(clearInterval))
  }

  /** Waits until `count` new messages of every kind have been `stored` or `deferred` for a region. */
  async until(region, outcome, count = 1) {
    const start = this.messages.length
    const missing = () => {
      const found = this.messages.slice(start).filter((each) => each.region === region && each.outcome === outcome)
      return this.#kinds.filter((kind) => found.filter((each) => each.kind === kind).length < count)
    }
    await eventually(`sends to ${region.id} are ${outcome}`, () => missing().length === 0, 120_000).catch((error) => {
      throw new Error(`${error.message}: ${missing().map(({ name }) => name)}`, { cause: this.#lastError })
    })
  }

  async finish() {
    this.#timers.forEach(clearInterval)
    await eventually('the last sends end', () => this.#inFlight.size === 0)
  }

  /** A send without keys is tried once. One with keys is repeated until it has been acknowledged twice. */
  async #send({ region, kind }) {
    const nameAt = (index) => `${region.id} ${kind.name} ${this.messages.length + index}`
    const messages = Array.from({ length: kind.size }, (_, index) => ({ name: nameAt(index), region, kind }))
    this.messages.push(...messages)
    const parts = messages.map(({ name }) => ({ payload: { name }, idempotencyKey: kind.hasKeys ? name : undefined }))
    for (let acknowledged = 0; !this.#signal.aborted; await sleep(RETRY_MS)) {
      const results = await kind.send(region, parts).catch((error) => [{ error }])
      for (const [index, { error, messageId }] of results.entries()) {
        if (error) {
          this.#lastError = error
          messages[index].error = error
        } else {
          messages[index].outcome ??= messageId === null ? 'deferred' : 'stored'
        }
      }
      if (!results.some(({ error }) => error)) acknowledged++
      if (!kind.hasKeys || acknowledged === 2) return
    }
  }
}
