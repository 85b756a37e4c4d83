/** Reading and writing more items than one request holds. */

import { JOBS_PER_REQUEST } from '../wire/request-limits.js'

/** A page whose items are in the field `Key`. The last page has an empty token. */
type Page<Key extends string, Item> = Record<Key, Item[]> & { next_page_token?: string }
type PageRequest = { page_size: number; page_token: string | undefined }

/** Reads pages until it has `limit` items that pass `keep`, or there are no more. */
export async function collect<Key extends string, Item>(
  key: Key,
  read: (page: PageRequest) => Promise<Page<Key, Item>>,
  { limit = Infinity, token, keep }: { limit?: number; token?: string; keep?: (item: Item) => boolean } = {}
): Promise<Item[]> {
  const items: Item[] = []
  do {
    const wanted = keep ? JOBS_PER_REQUEST : Math.min(limit - items.length, JOBS_PER_REQUEST)
    const page = await read({ page_size: wanted, page_token: token })
    const found: Item[] = page[key]
    items.push(...(keep ? found.filter(keep) : found))
    token = page.next_page_token
  } while (token && items.length < limit)
  return items.slice(0, limit)
}

export function* chunks<T>(items: readonly T[]): Generator<T[]> {
  for (let start = 0; start < items.length; start += JOBS_PER_REQUEST) {
    yield items.slice(start, start + JOBS_PER_REQUEST)
  }
}
