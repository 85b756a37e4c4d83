/** Loads a build in a thread of its own, so that code that throws while it loads is not deployed. */

import { Writable } from 'node:stream'

import type { Build } from './bundle.js'
import type { RuntimeSettings } from './host/protocol.js'
import { withSourceRoot } from './host/thread/source-map.js'
import { Thread } from './host/thread/thread.js'

/** Rejects with the reason if the code does not load. No handler is called, and the output is discarded. */
export async function trialLoad(
  { project, bundle }: Build,
  directory: string,
  signal: AbortSignal
): Promise<void> {
  const discard = new Writable({ write: (_chunk, _encoding, done) => done() })
  const thread = new Thread({
    runtime: new URL('./host/runtime/index.js', import.meta.url),
    settings: { vars: project.vars, producers: project.producers } satisfies RuntimeSettings,
    bundle: withSourceRoot(bundle, directory),
    methods: {},
    output: { stdout: discard, stderr: discard }
  })
  const end = () => thread.end('stopped')
  signal.addEventListener('abort', end)
  try {
    await thread.loaded
  } finally {
    signal.removeEventListener('abort', end)
    end()
  }
}
