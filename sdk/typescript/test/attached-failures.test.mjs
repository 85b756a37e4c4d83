/** The cause that an attached server reports when it cannot start, and what the SDK does about it. */

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { Millpond } from 'millpond'

import { query, startPooler, startPostgres } from './support/postgres.mjs'
import { binary, startServer, temporaryDirectory } from './support/server.mjs'

function assertFails(store, cause, phrase) {
  const input = JSON.stringify({ socket: join(temporaryDirectory(), 'x.sock'), ...store })
  const status = JSON.parse(spawnSync(binary, ['serve', '--attached'], { input }).stdout)
  assert.match(status.message, phrase)
  assert.equal(status.cause, cause)
}

test('a failure has its cause, and the phrase that released SDKs match', async (t) => {
  const holder = await startServer()
  t.after(() => holder.stop())
  assertFails({ data_dir: holder.dataDir }, 'in_use', /another process/)

  const { url, stop } = await startPostgres()
  t.after(stop)
  await query(url, 'create role zero login connection limit 0; create role one login connection limit 1')
  const asRole = (role) => ({ database_url: url.replace('postgres@', `${role}@`) })
  assertFails(asRole('zero'), 'too_many_connections', /SQLSTATE 53300/)
  assertFails(asRole('one'), 'pool_exhausted', /cannot open a second connection.*\bpooler\b/)
  assertFails(asRole('missing'), 'other', /does not exist/)
  assertFails({ database_url: await startPooler(url) }, 'transaction_pooler', /\bpooler\b/)
  assertFails({ database_url: `host=${temporaryDirectory()} user=u` }, 'unreachable', /error connecting/)
})

// Earlier releases report no cause.
for (const [failure, refusal] of [
  [{ message: 'reworded', cause: 'in_use' }],
  [{ message: 'reworded', cause: 'too_many_connections' }],
  [{ message: 'reworded', cause: 'transaction_pooler' }, /directDatabaseUrl/],
  [{ message: 'cannot read /another process/pooler', cause: 'other' }, /pooler\.$/],
  [{ message: 'another process serves it' }],
  [{ message: 'cannot open a second connection' }],
  [{ message: 'the database is behind a pooler' }, /directDatabaseUrl/]
]) {
  test(`${JSON.stringify(failure)} is ${refusal ? 'final' : 'retried'}`, async (t) => {
    const failsOnce = join(temporaryDirectory(), 'fails-once')
    const script = `#!/bin/sh
      [ -e "$0.ran" ] && exec "${binary}" "$@"
      touch "$0.ran"; echo '${JSON.stringify({ status: 'failed', ...failure })}'`
    writeFileSync(failsOnce, script, { mode: 0o700 })
    process.env.MILLPOND_BINARY = failsOnce
    process.env.MILLPOND_SOCKET_DIR = temporaryDirectory()
    const client = new Millpond({ dataDir: temporaryDirectory() })
    t.after(() => client.close())
    const created = client.jobQueue('q').create()
    if (refusal) await assert.rejects(created, { code: 'attach_failed', message: refusal })
    else await assert.doesNotReject(created)
  })
}
