/** Requests in the client's names and values. */

import { fromWire, rethrowWithClientField, toWire } from '../wire/convert.js'
import type { Connection, RequestOptions } from './connection.js'
import type { Method } from './transport.js'

export interface CallOptions extends Omit<RequestOptions, 'body' | 'json' | 'query'> {
  body?: object
  query?: object
  /** The part of a field's path in errors that the caller did not write. */
  fieldPrefix?: RegExp
}

export async function call<T>(connection: Connection, method: Method, path: string, options: CallOptions = {}) {
  const body = options.body && toWire(options.body)
  const query = options.query && toWire<RequestOptions['query']>(options.query)
  try {
    return fromWire<T>(await connection.request(method, path, { ...options, body, query }))
  } catch (error) {
    rethrowWithClientField(error, options.fieldPrefix)
  }
}

/** Yields the items of every page. `read` requests the page with the given token. */
export async function* pages<Key extends string, Item>(
  key: Key,
  read: (pageToken?: string) => Promise<Record<Key, Item[]> & { nextPageToken?: string }>
): AsyncGenerator<Item, void, undefined> {
  let pageToken: string | undefined
  do {
    const page = await read(pageToken)
    yield* page[key]
    pageToken = page.nextPageToken
  } while (pageToken)
}

/** Yields the items that the pages of a GET route have in the field `key`. */
export function list<Item>(connection: Connection, path: string, key: string, options: CallOptions = {}) {
  return pages<string, Item>(key, (pageToken) =>
    call(connection, 'GET', path, { ...options, query: { ...options.query, pageToken } })
  )
}

export async function toArray<Item>(items: AsyncIterable<Item>): Promise<Item[]> {
  const all: Item[] = []
  for await (const item of items) all.push(item)
  return all
}
