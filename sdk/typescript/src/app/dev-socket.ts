/**
 * The socket through which commands in a project directory reach the server of `millpond dev`. Its name follows
 * from the directory and it exists only while `dev` runs, so nothing in the project can redirect a command.
 */

import { once } from 'node:events'
import { realpath, rm } from 'node:fs/promises'
import { createConnection, createServer, type Socket } from 'node:net'
import { dirname } from 'node:path'

import { socketDirectory, socketName, socketPath } from '../attached/host.js'
import { configFiles } from './config/files.js'

/** Forwards the directory's socket to `server`. Returns a function that stops. */
export async function openDevSocket(directory: string, server: { readonly socketPath: string }) {
  const path = await pathFor(directory)
  if (await isAlive(path)) throw new Error(`millpond dev is already running in ${directory}`)
  await rm(path, { force: true })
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
  return () => {
    listener.close()
    for (const client of clients) client.destroy()
  }
}

/** Returns the socket of the project that contains `directory`, if `dev` is running there. */
export async function findDevSocket(directory: string): Promise<string | undefined> {
  if (configFiles(directory).length === 0) {
    return dirname(directory) === directory ? undefined : findDevSocket(dirname(directory))
  }
  // `dev` cannot be running if the socket directory is unusable.
  const path = await pathFor(directory).catch(() => undefined)
  return path !== undefined && (await isAlive(path)) ? path : undefined
}

async function pathFor(directory: string): Promise<string> {
  return socketPath(await socketDirectory(), socketName('dev', await realpath(directory)))
}

function isAlive(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = createConnection(path, () => {
      socket.destroy()
      resolve(true)
    }).on('error', () => resolve(false))
  })
}
