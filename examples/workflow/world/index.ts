// A world for the `workflow` package: the storage of its PostgreSQL world, with Millpond as the queue.

import type { World } from '@workflow/world'

import { createQueue } from './queue.ts'
import { createStorage } from './storage.ts'

export function createWorld() {
  const storage = createStorage()
  const queue = createQueue()
  return {
    ...storage,
    queue: queue.send,
    // Unlike the PostgreSQL world, this enqueues no active runs: their jobs are still stored.
    start: queue.work,
    async close() {
      await queue.close()
      await storage.close()
    }
  } satisfies World
}
