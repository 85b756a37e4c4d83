/** The entry point of a thread that runs a Workers-style app. */

import type { ExportedHandler } from '../../index.js'
import { trackDecodedBodies } from '../http/handle.js'
import type { HostMethods, RuntimeMethods, RuntimeSettings } from '../protocol.js'
import { serve, settings } from '../thread/inside.js'
import { createBinding } from './binding.js'
import { runFetch } from './fetch.js'
import { runQueue } from './queue.js'

let app: ExportedHandler = {}

const methods: RuntimeMethods = {
  fetch: (head) => runFetch(app, env, head),
  queue: (input) => runQueue(app, env, input)
}
const host = serve<HostMethods>(methods, (exports) => {
  if (typeof exports.default !== 'object' || exports.default === null)
    throw new Error('its default export is not an object with fetch or queue')
  app = exports.default
})

const { vars, producers } = settings as RuntimeSettings
const bindings = producers.map((producer) => [
  producer.binding,
  createBinding(producer, (request) => host.call('send', request))
])
const env: object = { ...vars, ...(Object.fromEntries(bindings) as object) }

trackDecodedBodies()
