/** Loads a build in a thread of its own, so that code that throws while it loads is not deployed. */

import { Writable } from 'node:stream'

import { messageOf } from '../base/errors.js'
import type { Build } from './bundle.js'
import { databaseSecrets } from './database.js'
import type { Database } from './dev-socket.js'
import type { RuntimeMethods, RuntimeSettings } from './host/protocol.js'
import { withSourceRoot } from './host/thread/source-map.js'
import { Thread } from './host/thread/thread.js'
import { readManifest } from './manifest.js'
import { Redactor } from './secrets.js'

/**
 * Returns a warning for each handler that the config needs and the code lacks. Rejects with the reason if the code
 * does not load. No handler is called, and the output is discarded.
 */
export async function trialLoad(
  { project, bundle }: Build,
  directory: string,
  secrets: Record<string, string>,
  signal: AbortSignal,
  database?: Database
): Promise<string[]> {
  const { file, vars, producers, consumers, crons } = project
  const redactor = new Redactor(secrets)
  const settings: RuntimeSettings = { vars, producers, secrets, manifest: readManifest(bundle), database }
  for (const value of databaseSecrets(settings)) redactor.add(value)
  const discard = new Writable({ write: (_chunk, _encoding, done) => done() })
  const thread = new Thread<RuntimeMethods>({
    runtime: new URL('./host/runtime/index.js', import.meta.url),
    settings,
    bundle: withSourceRoot(bundle, directory),
    methods: { secretRead: (value: string) => redactor.add(value) },
    output: { stdout: discard, stderr: discard }
  })
  const end = () => thread.end('stopped')
  signal.addEventListener('abort', end)
  try {
    await thread.loaded
    thread.watch()
    // Code that has loaded is not refused because its thread ends afterwards.
    const handlers = await thread.call('handlers', undefined).catch(() => undefined)
    signal.throwIfAborted()
    if (!handlers) return []
    const lacks = (name: string, effect: string) =>
      handlers.includes(name) ? [] : [`${file}: the default export has no ${name} handler, so ${effect}`]
    const queues = consumers.map(({ queue }) => queue).join(', ')
    return [
      ...(consumers.length > 0 ? lacks('queue', `the messages of ${queues} will not be consumed`) : []),
      ...(crons.length > 0 ? lacks('scheduled', 'every run of triggers.crons will fail') : [])
    ]
  } catch (cause) {
    throw new Error(redactor.text(messageOf(cause)), { cause })
  } finally {
    signal.removeEventListener('abort', end)
    end()
  }
}
