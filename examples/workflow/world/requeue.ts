// Enqueues a job for every unfinished run, for runs that started on another queue or whose jobs were deleted.

import { reenqueueActiveRuns } from '@workflow/world'

import { createWorld } from './index.ts'

const world = createWorld()
try {
  const enqueue: typeof world.queue = (...args) =>
    world.queue(...args).catch((error: unknown) => {
      // `reenqueueActiveRuns` only logs the error.
      process.exitCode = 1
      throw error
    })
  await reenqueueActiveRuns(world.runs, enqueue, 'millpond')
} finally {
  await world.close()
}
