/** One function's part of a transaction. A nested function gets a scope of its own, with a savepoint. */

import type { Sql } from './functions.js'
import { NonRetryableError } from './queue.js'
import type { Transaction } from './transaction.js'

/** Catches the mistake of committing by hand, which would separate the writes from the task's completion. */
const TRANSACTION_CONTROL =
  /^(?:[\s;]|--.*\n|\/\*(?:(?!\*\/)[^])*\*\/)*(begin|start\s+transaction|commit|end|abort|rollback(?!(\s+\w+)?\s+to\b))\b/i

export class Scope {
  readonly transaction: Transaction
  readonly sql: Sql
  readonly #parent: Scope | undefined
  readonly #readOnly: boolean
  #last: Promise<unknown> = Promise.resolve()
  #hasSavepoint = false
  #closed = false

  constructor(transaction: Transaction, readOnly: boolean, parent?: Scope) {
    this.transaction = transaction
    this.#readOnly = readOnly
    this.#parent = parent
    const query = <Row>(text: string, params?: unknown[]) => this.inTurn(() => this.#query<Row>(text, params))
    const template = <Row>(strings: TemplateStringsArray, ...values: unknown[]) => {
      if (!Array.isArray(strings?.raw))
        throw new TypeError('ctx.sql is a template tag; to run a string, call ctx.sql.query(text, params)')
      return query<Row>(
        strings.reduce((text, part, index) => `${text}$${index}${part}`),
        values
      )
    }
    this.sql = Object.assign(template, { query })
  }

  /** Runs operations one at a time, so that rolling back a nested function undoes nothing of its caller's. */
  inTurn<T>(operation: () => Promise<T>): Promise<T> {
    if (this.#closed) return Promise.reject(new Error('ctx was used after its function returned'))
    const result = this.#last.then(operation)
    this.#last = result.catch(() => {})
    return result
  }

  /** Runs the scope's function, and waits for the operations that it did not await. */
  async run(body: (scope: Scope) => unknown): Promise<unknown> {
    try {
      return await body(this)
    } finally {
      for (let last; last !== this.#last;) await (last = this.#last)
      this.#closed = true
    }
  }

  /** Runs a nested function, and undoes its changes if it throws. */
  nest(readOnly: boolean, body: (scope: Scope) => unknown): Promise<unknown> {
    return this.inTurn(async () => {
      const { steps } = this.transaction
      const kept = steps.length
      const scope = new Scope(this.transaction, readOnly, this)
      try {
        const result = await scope.run(body)
        // Only a rollback leaves read-only mode.
        await scope.#leave(readOnly)
        return result
      } catch (error) {
        steps.length = kept
        if (!this.transaction.interruption) await scope.#leave(true)
        throw error
      }
    })
  }

  async #query<Row>(text: string, params?: unknown[]): Promise<Row[]> {
    if (typeof text !== 'string') throw new TypeError('ctx.sql.query takes a statement as a string')
    if (TRANSACTION_CONTROL.test(text))
      throw new NonRetryableError('ctx.sql cannot begin or end a transaction: return to commit, or throw to roll back')
    await this.#enter()
    return this.transaction.query(text, params)
  }

  async #enter(): Promise<void> {
    const { db } = this.transaction
    if (this.#parent && !this.#hasSavepoint) {
      await this.#parent.#enter()
      await db.executeSql(`savepoint workpool${this.#readOnly ? '; set transaction read only' : ''}`)
      this.#hasSavepoint = true
    }
  }

  async #leave(undo: boolean): Promise<void> {
    if (!this.#hasSavepoint) return
    await this.transaction.db.executeSql(`${undo ? 'rollback to workpool; ' : ''}release workpool`)
    this.#hasSavepoint = false
  }
}
