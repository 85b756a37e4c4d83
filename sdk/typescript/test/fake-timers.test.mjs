// An application's tests can fake the timers and the date.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { test } from 'node:test'
import { promisify } from 'node:util'

import { useClient } from './support/client.mjs'
import { DEADLINE_MS } from './support/wait.mjs'

const fixture = useClient()

for (const loadedFirst of [true, false]) {
  test(`sends and workers run under fake timers at the epoch, ${loadedFirst ? 'set after' : 'set before'} connecting`, async () => {
    const { name } = await fixture.newQueue()
    // In a process of its own, because the first ID of a process is the one that the epoch can break.
    const fake = `
      Date.now = () => 0
      for (const name of ['setTimeout', 'setInterval', 'setImmediate', 'queueMicrotask']) globalThis[name] = () => ({ unref() {} })
      for (const name of ['clearTimeout', 'clearInterval', 'clearImmediate']) globalThis[name] = () => {}`
    const program = `
      import { Millpond } from 'millpond'
      import { PgBoss } from 'millpond/pg-boss'
      const url = '${fixture.server.url}'
      ${loadedFirst ? '' : fake}
      const [millpond, boss] = [await Millpond.connect({ url }), await new PgBoss({ url }).start()]
      await boss.createQueue('${name}')
      ${loadedFirst ? fake : ''}
      const queue = millpond.jobQueue('${name}')
      for (let round = 0; round < 3; round++) await Promise.all([queue.send(round), boss.send('${name}')])
      await new Promise((resolve) => queue.work(({ data }) => void (data === 2 && resolve())))
      await Promise.all([millpond.close(), boss.stop()])
      process.exit()`
    const options = { cwd: import.meta.dirname, timeout: DEADLINE_MS }
    await promisify(execFile)(process.execPath, ['--input-type=module', '-e', program], options)
    assert.equal((await fixture.millpond.jobQueue(name).get()).status.completedCount, 3)
  })
}
