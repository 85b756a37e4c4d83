// Clients in the test's own process, each as if on another host.

import { Millpond } from 'millpond'

import { serversOf } from '../support/processes.mjs'
import { temporaryDirectory } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { isNameOf, ownerNames } from './fleet.mjs'

/** Connects through a server of its own, whose process ID is the client's `server`. Call it one at a time. */
export async function connectHost(t, options) {
  process.env.MILLPOND_SOCKET_DIR = temporaryDirectory()
  const others = serversOf(process)
  const millpond = await Millpond.connect(options)
  t.after(() => millpond.close({ timeoutMs: 0 }))
  return Object.assign(millpond, { server: serversOf(process).find((pid) => !others.includes(pid)) })
}

export async function isOwner(database, pid) {
  const names = await ownerNames(database)
  return names.length === 1 && isNameOf(names[0], pid)
}

export function untilOwner(database, pid) {
  return eventually(`process ${pid} owns the schema`, () => isOwner(database, pid))
}
