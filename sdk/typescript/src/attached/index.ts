/** Attaches to the server of a store. The connections of one process share one supervisor for each store. */

import { warn, type ConnectOptions } from '../base/connect-options.js'
import { invalidField, messageOf, MillpondError } from '../base/errors.js'
import { binaryPath } from './binary.js'
import { serverConfig } from './database.js'
import { attachFailed } from './failure.js'
import { checkPlatform, socketDirectory, socketPath } from './host.js'
import { postgresStore } from './postgres.js'
import { directoryStore, type Store } from './store.js'
import { Supervisor } from './supervisor.js'

export interface Attachment {
  /** The server's current socket, and why it is down if a restart failed. */
  readonly server: Pick<Supervisor, 'socketPath' | 'failure' | 'recheck'>
  release(): Promise<void>
}

const shared = new Map<string, { supervisor: Supervisor; users: Set<Pick<ConnectOptions, 'onWarning'>> }>()

export async function attach(options: ConnectOptions): Promise<Attachment> {
  checkPlatform()
  // Checked even if another process runs the server, because this one must be able to take over.
  try {
    binaryPath()
  } catch (error) {
    throw attachFailed(messageOf(error))
  }
  const directory = await socketDirectory()
  const store = await openStore(options)
  // This also checks the credentials, which using a running server would not.
  const survey = await store.survey()

  const key = socketPath(directory, store.name)
  let entry = shared.get(key)
  if (!entry) {
    const users = new Set<Pick<ConnectOptions, 'onWarning'>>()
    const supervisor = new Supervisor(store, directory, (message, data) => {
      // Deferred, so that a listener that throws does not end the supervision.
      for (const user of users) queueMicrotask(() => warn(user, message, data))
    })
    shared.set(key, (entry = { supervisor, users }))
  }
  const { supervisor, users } = entry
  const user = { onWarning: options.onWarning }
  users.add(user)
  async function release(): Promise<void> {
    users.delete(user)
    if (users.size > 0) return
    shared.delete(key)
    await supervisor.stop()
  }
  try {
    await supervisor.start(survey)
  } catch (error) {
    await release()
    throw error
  }
  return { server: supervisor, release }
}

async function openStore(options: ConnectOptions): Promise<Store> {
  const { database, directDatabaseUrl, dataDir, databaseSchema = 'millpond' } = options
  if (database === undefined) return directoryStore(dataDir as string)
  if (dataDir !== undefined) {
    throw new MillpondError('invalid_field', 'dataDir and database are both set: pass only one', {
      field: 'dataDir'
    })
  }
  if (typeof databaseSchema !== 'string') throw invalidField('databaseSchema', databaseSchema, 'a schema name')
  return postgresStore(await serverConfig(database, directDatabaseUrl), databaseSchema)
}
