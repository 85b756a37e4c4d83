import { definePlugin } from 'nitro'
import { getWorld } from 'workflow/runtime'

async function work() {
  const world = await getWorld()
  const stop = () => Promise.resolve(world.close?.()).then(() => process.exit(), fail)
  process.once('SIGTERM', stop).once('SIGINT', stop)
  await world.start?.()
}

function fail(error: unknown) {
  console.error(error)
  process.exit(1)
}

export default definePlugin(() => {
  // Steps run in requests, which Nitro would cut off 5 s after SIGTERM. The worker waits 25 s for them.
  process.env.SERVER_SHUTDOWN_TIMEOUT ??= '30'
  work().catch(fail)
})
