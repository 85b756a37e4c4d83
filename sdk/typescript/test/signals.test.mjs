// The order of a drain, with emitted signals and a client that does no I/O.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'

import { drainOnSignals } from '../dist/tasks/signals.js'

test('after a signal is raised again, the client closes only once its queue workers have stopped', async (t) => {
  const events = []
  t.mock.method(process, 'kill', () => events.push('exit'))
  const finish = {}
  const unregister = drainOnSignals({
    stop: (exits) => new Promise((resolve) => (finish[exits ? 'queues' : 'tasks'] = resolve)),
    close: async () => events.push('close')
  })
  process.once('SIGTERM', () => process.emit('SIGTERM', 'SIGTERM'))
  process.emit('SIGTERM', 'SIGTERM')
  unregister()
  finish.tasks()
  await setImmediate()
  assert.deepEqual(events, [])
  finish.queues()
  await setImmediate()
  assert.deepEqual(events, ['close', 'exit'])
})
