/** `millpond host` for a `convex/` folder. */

import { stopOnSignal } from '../app/command.js'
import { build } from './bundle.js'
import { resolveSettings, type Flags } from './settings.js'
import { Supervisor } from './supervisor.js'

/** Works tasks until a signal stops it. Rejects if the code does not load at the start. */
export async function hostFunctions(directory: string, flags: Flags): Promise<void> {
  const built = await build(directory)
  const supervisor = new Supervisor(await resolveSettings(flags))
  const stopped = stopOnSignal(supervisor)
  await supervisor.load(built).catch((error: unknown) => {
    if (!supervisor.stopping) throw error
  })
  await stopped
}
