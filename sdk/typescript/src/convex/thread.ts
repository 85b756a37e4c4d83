/** Starts the thread of `runtime.ts`. */

import { createLog } from '../app/host/log.js'
import { Thread, type Output } from '../app/host/thread/thread.js'
import { messageOf } from '../base/errors.js'
import type { Build } from './bundle.js'
import type { RuntimeMethods } from './runtime.js'
import type { Settings } from './settings.js'

export type FunctionThread = Thread<RuntimeMethods>

export const log = createLog(process.stderr)

export function createThread({ bundle }: Build, settings: Settings, output: Output = process): FunctionThread {
  return new Thread({
    runtime: new URL('./runtime.js', import.meta.url),
    settings,
    bundle,
    methods: {},
    output
  })
}

/** Waits until the thread can run functions, logs the warnings and returns the names. A failure ends the thread. */
export async function openThread(thread: FunctionThread, build: Build): Promise<string[]> {
  try {
    await thread.loaded
    const { names, warnings } = await thread.call('open', undefined)
    for (const warning of [...build.warnings, ...warnings]) log(`warning: ${warning}`)
    return names
  } catch (error) {
    thread.end(messageOf(error))
    throw error
  }
}
