// Which host owns the queues when containers are throttled or end.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { after, before, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'

import { query, startPostgres } from '../support/postgres.mjs'
import { temporaryDirectory } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'
import { connectHost, isOwner, untilOwner } from './support.mjs'

let postgres
before(async () => (postgres = await startPostgres()))
after(() => postgres.stop())

test('a throttled owner yields to the healthy host that has workers, and does not take the lease back', async (t) => {
  const database = await postgres.createDatabase()
  const hosts = []
  while (hosts.length < 3) hosts.push(await connectHost(t, { database }))
  const [throttled, web, worker] = hosts
  // On a slow machine, the other two would not count as healthy.
  await query(
    database,
    `create function healthy() returns trigger language plpgsql as $$ begin new.is_late = false; return new; end $$;
     create trigger healthy before update on millpond.relay_server for each row
       when (new.name not like '% ${throttled.server}') execute function healthy()`
  )
  await web.jobQueue('q').create()
  await worker.jobQueue('q').work(() => 'done')
  const registered = (condition) => query(database, `select from millpond.relay_server where ${condition}`)
  await eventually('the worker is known', async () => (await registered('has_workers')).length === 1)
  assert.ok(await isOwner(database, throttled.server))

  let isThrottled = true
  const throttling = (async () => {
    while (isThrottled) {
      process.kill(throttled.server, 'SIGSTOP')
      await sleep(900)
      process.kill(throttled.server, 'SIGCONT')
      await sleep(100)
    }
  })()
  try {
    await untilOwner(database, worker.server)
    await eventually('it reports that it is late', async () => (await registered('is_late')).length === 1)
  } finally {
    isThrottled = false
    await throttling
  }
  const queue = throttled.jobQueue('q')
  assert.equal(await queue.result((await queue.send({})).id), 'done')
  await worker.close()
  await untilOwner(database, web.server)
})

test('a server that outlives its application releases the lease, instead of letting it expire', async () => {
  const database = await postgres.createDatabase()
  const program = `import { Millpond } from 'millpond'
    await Millpond.connect({ database: process.argv[1] })
    process.kill(process.pid, 'SIGKILL')`
  const env = { ...process.env, MILLPOND_SOCKET_DIR: temporaryDirectory() }
  spawn(process.execPath, ['--input-type=module', '-e', program, database], { cwd: import.meta.dirname, env })
  const released = "select from millpond.server where process = 'stopped'"
  await eventually('the lease is released', async () => (await query(database, released).catch(() => [])).length)
})
