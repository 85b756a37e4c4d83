/** Reading every page of a list. */

import { call, pages, type CallOptions } from '../http/api.js'
import type { Connection } from '../http/connection.js'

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
