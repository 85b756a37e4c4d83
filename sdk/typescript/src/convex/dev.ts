/** `millpond dev` for a `convex/` folder. */

import { report, stopOnSignal, UsageError } from '../app/command.js'
import { watch } from './bundle.js'
import { writeDeclarations } from './declarations.js'
import type { Settings } from './settings.js'
import { Supervisor } from './supervisor.js'
import { log } from './thread.js'

/** Works tasks and reloads on every save, until a signal stops it. */
export async function watchFunctions(directory: string, settings: Settings): Promise<void> {
  await writeDeclarations(directory)
  const supervisor = new Supervisor(settings)
  const stopped = stopOnSignal(supervisor)
  const stopWatching = await watch(directory, async (result) => {
    try {
      if (result instanceof UsageError) throw result
      await supervisor.load(result)
    } catch (error) {
      if (supervisor.stopping) return
      report('load the functions', error)
      log(supervisor.running ? 'the last good version keeps running' : 'waiting for changes')
    }
  })
  await stopped
  await stopWatching()
}
