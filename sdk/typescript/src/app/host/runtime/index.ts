/** The entry point of a thread that runs a Workers-style app. */

import type { ExportedHandler } from '../../index.js'
import { trackDecodedBodies } from '../http/handle.js'
import type { HostMethods, RuntimeMethods, RuntimeSettings } from '../protocol.js'
import { serve, settings } from '../thread/inside.js'
import { runHandler } from './context.js'
import { HANDLERS, handlersOf, provideWorkersModule } from './entrypoint.js'
import { createEnv } from './env.js'
import { overdueSettled, runFetch } from './fetch.js'
import { installGlobals } from './globals.js'
import { runQueue } from './queue.js'

let app: ExportedHandler = {}

const methods: RuntimeMethods = {
  fetch: (head) => runFetch(app, env, head),
  overdueSettled,
  queue: (input) => runQueue(app, env, input),
  async scheduled(occurrence) {
    if (typeof app.scheduled !== 'function') return 'the default export has no scheduled handler'
    return runHandler((ctx) => app.scheduled?.({ ...occurrence, type: 'scheduled', noRetry() {} }, env, ctx))
  },
  handlers: () => HANDLERS.filter((name) => typeof app[name] === 'function')
}
const host = serve<HostMethods>(methods, (exports) => {
  app = handlersOf(exports.default, env)
})

const env = createEnv(settings as RuntimeSettings, {
  send: (request) => host.call('send', request),
  secretRead: (value) => host.notify('secretRead', value)
})

provideWorkersModule(env)
installGlobals()
trackDecodedBodies()
