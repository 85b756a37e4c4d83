// Runs the binary of the release archive in a root directory that has nothing else, like a `scratch` image.

import { spawnSync } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { chmodSync, copyFileSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'

import { run, unpackRelease } from '../support/archives.mjs'
import { query, startPostgres } from '../support/postgres.mjs'
import { writeProject } from '../support/project.mjs'
import { eventually } from '../support/wait.mjs'
import { assertJobSurvivesKill } from '../release/restart.mjs'

const HOST = 'database.millpond.test'
const isRoot = process.getuid() === 0
const chroot = isRoot ? 'chroot' : 'unshare --map-root-user chroot'
const canChangeRoot = isRoot || spawnSync('unshare', ['--map-root-user', 'true']).status === 0

/** Resolves every name to 127.0.0.1, on a loopback address of its own: `resolv.conf` cannot name a port. */
async function startNameServer(t) {
  const address = `127.53.${randomInt(256)}.${randomInt(1, 255)}`
  const socket = createSocket('udp4').on('message', (query, client) => {
    const end = query.indexOf(0, 12) + 5
    const isIpv4 = query.readUInt16BE(end - 4) === 1
    const header = [query[0], query[1], 0x81, 0x80, 0, 1, 0, isIpv4 ? 1 : 0, 0, 0, 0, 0]
    const record = isIpv4 ? [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 127, 0, 0, 1] : []
    socket.send(Buffer.from([...header, ...query.subarray(12, end), ...record]), client.port, client.address)
  })
  await once(socket.bind(53, address), 'listening')
  t.after(() => socket.close())
  return address
}

describe('in an empty root', { skip: !canChangeRoot && 'needs root or user namespaces' }, () => {
  let release, postgres
  before(async () => {
    release = await unpackRelease()
    postgres = await startPostgres()
    // A password login needs random numbers, and the root has no /dev/urandom.
    await query(postgres.url, "create role app superuser login password 'secret'")
    const [{ hba_file: rules }] = await query(postgres.url, 'show hba_file')
    writeFileSync(rules, 'host all app all scram-sha-256\nhost all postgres all trust\n')
    await query(postgres.url, 'select pg_reload_conf()')
    await eventually('the role needs its password', () =>
      query(postgres.url.replace('postgres@', 'app:wrong@'), 'select 1').then(
        () => false,
        (error) => error.code === '28P01'
      )
    )
  })
  after(() => postgres.stop())

  /** Returns a root with the binary and these files, and a program that runs the binary inside it. */
  function rootWith(files) {
    const root = writeProject(files)
    copyFileSync(join(release, 'millpond'), join(root, 'millpond'))
    const script = `#!/bin/sh\nPATH=$PATH:/usr/sbin exec ${chroot} '${root}' /millpond "$@"\n`
    const program = join(writeProject({ millpond: script }), 'millpond')
    chmodSync(program, 0o755)
    return { root, program }
  }
  const databaseByName = async () =>
    (await postgres.createDatabase()).replace('postgres@127.0.0.1', `app:secret@${HOST}`)

  test('the server runs on SQLite', (t) => assertJobSurvivesKill(t, { program: rootWith({}).program }))

  test('the server finds PostgreSQL in /etc/hosts, and loads no name service plugin', async (t) => {
    const { root, program } = rootWith({
      'etc/hosts': `127.0.0.1 ${HOST}\n`,
      'etc/nsswitch.conf': 'hosts: crash files\n'
    })
    // Stands for a plugin that was built for another version of glibc.
    const source = writeProject({ 'crash.c': '__attribute__((constructor)) void load(void) { __builtin_trap(); }' })
    mkdirSync(join(root, 'lib'))
    await run(source, 'cc', '-shared', '-nostdlib', '-o', join(root, 'lib/libnss_crash.so.2'), 'crash.c')
    await assertJobSurvivesKill(t, { program, databaseUrl: await databaseByName() })
  })

  test('the server finds PostgreSQL through DNS', { skip: !isRoot && 'port 53 needs root' }, async (t) => {
    const { program } = rootWith({ 'etc/resolv.conf': `nameserver ${await startNameServer(t)}\n` })
    await assertJobSurvivesKill(t, { program, databaseUrl: await databaseByName() })
  })
})
