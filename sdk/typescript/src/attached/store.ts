/** The data that an attached server serves. */

import { mkdir, realpath } from 'node:fs/promises'

import { invalidField, messageOf } from '../errors.js'
import { attachFailed } from './failure.js'
import { socketName } from './host.js'

export interface Store {
  /** The socket name that all processes with the same settings derive. */
  readonly name: string
  /** Returns the socket names of servers that may serve this store under other settings. */
  otherNames(): Promise<string[]>
  /** Fails if a new server could not run. */
  checkCapacity(): Promise<void>
  /** Returns the settings of a server that listens under `name`. */
  settings(name: string): Promise<Record<string, string>>
}

export async function directoryStore(dataDir: string): Promise<Store> {
  if (typeof dataDir !== 'string' || dataDir === '') throw invalidField('dataDir', dataDir, 'a path')
  await mkdir(dataDir, { recursive: true, mode: 0o700 }).catch((cause: unknown) => {
    throw attachFailed(`dataDir cannot be created: ${messageOf(cause)}`, cause)
  })
  const path = await realpath(dataDir)
  return {
    name: socketName(path),
    otherNames: () => Promise.resolve([]),
    checkCapacity: () => Promise.resolve(),
    settings: () => Promise.resolve({ data_dir: path })
  }
}
