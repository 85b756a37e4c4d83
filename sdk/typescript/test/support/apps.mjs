// Clients with tasks, for tests in which several releases or a faulty network meet on one server.

import { Millpond } from 'millpond'

import { useClient } from './client.mjs'
import { startProxy } from './proxy.mjs'

/** Runs a server for the tests of a file. The clients close with their test `t`. */
export function useApps() {
  const fixture = useClient()
  let names = 0
  function newApp(t, options) {
    const app = new Millpond({ url: fixture.server.url, ...options })
    t.after(() => app.close({ timeoutMs: 0 }))
    return app
  }
  /** Returns a client behind a proxy with these faults. */
  async function proxiedApp(t, faults) {
    t.after(() => app.close({ timeoutMs: 0 }))
    const proxy = Object.assign(await startProxy(t, fixture.server.url), faults)
    const app = new Millpond({ url: proxy.url })
    return { app, proxy }
  }
  return { fixture, newApp, proxiedApp, newName: () => `task-${++names}` }
}

export const work = (app, options) => app.work({ handleSignals: false, onError() {}, ...options })
