/** The host's own log lines. */

import type { Writable } from 'node:stream'

import { printable } from '../command.js'

export type Log = (message: string) => void

export function createLog(stream: Writable): Log {
  return (message) => void stream.write(`millpond: ${oneLine(message)}\n`)
}

/** Returns text from an app as one printable line. */
export function oneLine(text: string): string {
  return printable(text.replace(/\s+/g, ' ').replace(/\p{Surrogate}/gu, '\ufffd'))
}
