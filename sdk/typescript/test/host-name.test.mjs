// A laptop's host name changes with its network.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import os from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { Millpond } from 'millpond'

import { openDevSocket } from '../dist/app/dev-socket.js'
import { socketName } from '../dist/attached/host.js'
import { temporaryDirectory } from './support/server.mjs'

/** Runs a module in a process that starts under another host name, and returns its output. */
async function afterRename(code) {
  const rename = `
    import os from 'node:os'
    import { syncBuiltinESMExports } from 'node:module'
    os.hostname = () => 'laptop.office.test'
    syncBuiltinESMExports()`
  const options = { cwd: import.meta.dirname }
  const { stdout } = await promisify(execFile)(
    process.execPath,
    ['--input-type=module', '-e', `${rename}\n${code}`],
    options
  )
  return stdout.trim()
}

test('a later process finds the attached server of a data directory', async (t) => {
  const dataDir = temporaryDirectory()
  const millpond = await Millpond.connect({ dataDir })
  t.after(() => millpond.close())
  const queue = millpond.jobQueue('mail')
  await queue.ensure()
  await afterRename(`
    const { Millpond } = await import('millpond')
    const millpond = await Millpond.connect(${JSON.stringify({ dataDir })})
    await millpond.jobQueue('mail').send('from the office')
    await millpond.close()`)
  assert.deepEqual(
    (await queue.fetch()).map((job) => job.data),
    ['from the office']
  )
})

test('a later command finds `millpond dev`', async (t) => {
  const project = temporaryDirectory()
  writeFileSync(join(project, 'runlot.json'), '{}')
  const dev = await openDevSocket(project, { socketPath: join(project, 'no.sock') }, {})
  t.after(dev.close)
  const found = await afterRename(`
    const { findDevSocket } = await import('../dist/app/dev-socket.js')
    console.log(await findDevSocket(${JSON.stringify(project)}))`)
  assert.equal(found, dev.path)
})

test('a running process keeps the names of its sockets and password files', (t) => {
  const before = socketName('store', 'role')
  t.mock.method(os, 'hostname', () => 'laptop.office.test')
  syncBuiltinESMExports()
  assert.equal(socketName('store', 'role'), before)
})
