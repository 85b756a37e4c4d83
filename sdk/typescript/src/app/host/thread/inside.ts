/** The inside of a `Thread`: loads the bundle, forwards console output and serves the main thread's calls. */

import { realpathSync } from 'node:fs'
import Module from 'node:module'
import { dirname } from 'node:path'
import { pathToFileURL } from 'node:url'
import { workerData } from 'node:worker_threads'

import { describeError } from './describe.js'
import { Rpc, type Methods } from './rpc.js'
import type { Console, Control, Output, ThreadData } from './thread.js'

/** The thread blocks at this many unfinished writes, so that a loop that logs cannot fill the host's memory. */
const UNWRITTEN_MAX = 256

const { port, settings, unwritten } = workerData as ThreadData

export { settings }

/** Serves `methods`, and passes the bundle's exports to `onLoad`. Returns the connection to the main thread. */
export function serve<Main extends Methods<Main>>(
  methods: object,
  onLoad: (exports: Record<string, unknown>) => void
): Rpc<Main> {
  const control: Control = { load: async (file) => onLoad(await load(file)), ping() {} }
  const rpc = new Rpc<Main>(port, { ...methods, ...control })
  forward('stdout', rpc as unknown as Rpc<Console>)
  forward('stderr', rpc as unknown as Rpc<Console>)
  process.on('unhandledRejection', (error) => console.error('millpond: unhandled rejection:', error))
  return rpc
}

async function load(file: string): Promise<Record<string, unknown>> {
  process.setSourceMapsEnabled(true)
  isolate(dirname(realpathSync(file)))
  try {
    return (await import(pathToFileURL(file).href)) as Record<string, unknown>
  } catch (cause) {
    throw new Error(describeError(cause), { cause })
  }
}

/**
 * Stops `require` from searching the parents of `directory`. Bundled packages try to load optional dependencies,
 * and any user of the machine can create `/tmp/node_modules`.
 */
function isolate(directory: string): void {
  const loader = Module as unknown as { _nodeModulePaths: (from: string) => string[] }
  const paths = loader._nodeModulePaths
  loader._nodeModulePaths = (from) => (from === directory ? [] : paths(from))
}

/** Node's own forwarding needs this thread's event loop, so it loses the output before an infinite loop. */
function forward(stream: keyof Output, main: Rpc<Console>): void {
  process[stream]._writev = (chunks, done) => {
    for (const { chunk, encoding } of chunks as { chunk: string | Buffer; encoding: BufferEncoding }[]) {
      for (let count; (count = Atomics.load(unwritten, 0)) >= UNWRITTEN_MAX;) Atomics.wait(unwritten, 0, count)
      Atomics.add(unwritten, 0, 1)
      // The copy leaves out the rest of a pooled buffer.
      const data = new Uint8Array(typeof chunk === 'string' ? Buffer.from(chunk, encoding) : chunk)
      main.notify('write', { stream, data })
    }
    done()
  }
}
