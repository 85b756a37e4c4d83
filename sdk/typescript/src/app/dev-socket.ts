/**
 * The socket through which commands in a project directory reach the server of `millpond dev`. Its name follows
 * from the directory and it exists only while `dev` runs, so nothing in the project can redirect a command.
 */

import { once } from 'node:events'
import { realpath, rm, stat } from 'node:fs/promises'
import { createConnection, createServer, type Socket } from 'node:net'
import { dirname } from 'node:path'
import { text } from 'node:stream/consumers'

import { hashedName, socketDirectory, socketPath } from '../attached/host.js'
import { hasFunctions } from '../convex/project.js'
import { configFiles } from './config/files.js'

/** The PostgreSQL database of a server. Both fields are undefined on SQLite. */
export interface Database {
  databaseUrl: string | undefined
  databaseSchema: string | undefined
}

/**
 * Forwards the directory's socket to `server`. A second socket returns `database`, which keeps its password off
 * the disk. Returns the first socket's path, and a function that stops.
 */
export async function openDevSocket(directory: string, server: { readonly socketPath: string }, database: Database) {
  const path = await pathFor(directory)
  if (await isAlive(path)) throw new Error(`millpond dev is already running in ${directory}`)
  for (const stale of [path, await databasePath(path)]) await rm(stale, { force: true })
  const announcer = createServer((client) => client.on('error', () => {}).end(JSON.stringify(database)))
  await once(announcer.unref().listen(await databasePath(path)), 'listening')
  const clients = new Set<Socket>()
  // Clients cancel a long poll by half-closing the connection, and still read the response.
  const listener = createServer({ allowHalfOpen: true }, (client) => {
    const upstream = createConnection(server.socketPath)
    clients.add(client)
    client
      .on('error', () => {})
      .on('close', () => {
        clients.delete(client)
        upstream.destroy()
      })
    upstream.on('error', () => client.destroy())
    client.pipe(upstream).pipe(client)
  })
  await once(listener.listen(path), 'listening')
  function close(): void {
    listener.close()
    announcer.close()
    for (const client of clients) client.destroy()
  }
  return { path, close }
}

/** Returns the database of the `dev` that listens on this socket. */
export async function devDatabase(path: string): Promise<Database> {
  return JSON.parse(await text(createConnection(await databasePath(path)))) as Database
}

/** Returns the socket of the project that contains `directory`, if `dev` is running there. */
export async function findDevSocket(directory: string): Promise<string | undefined> {
  if (configFiles(directory).length === 0 && !hasFunctions(directory)) {
    return dirname(directory) === directory ? undefined : findDevSocket(dirname(directory))
  }
  // `dev` cannot be running if the socket directory is unusable.
  const path = await pathFor(directory).catch(() => undefined)
  return path !== undefined && (await isAlive(path)) ? path : undefined
}

/** The inode tells apart containers that have the same path. The host name would too, but a laptop's can change. */
async function pathFor(directory: string): Promise<string> {
  const { dev, ino } = await stat(directory)
  return socketPath(await socketDirectory(), hashedName('dev', await realpath(directory), dev, ino))
}

async function databasePath(path: string): Promise<string> {
  return socketPath(await socketDirectory(), hashedName('database', path))
}

function isAlive(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = createConnection(path, () => {
      socket.destroy()
      resolve(true)
    }).on('error', () => resolve(false))
  })
}
