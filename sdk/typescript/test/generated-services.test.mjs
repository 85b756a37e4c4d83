// The guarantee of `service`, over generated sequences in which the releases of two services start and stop.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'

import { ScheduleOwner } from '../dist/tasks/schedule-owner.js'
import { TaskSchedules } from '../dist/tasks/schedules.js'
import { fakeConnection } from './support/clock.mjs'

/** Enough for a takeover, which needs two checks, and then a removal, which needs three. */
const ROUNDS_TO_SETTLE = 6

const actions = fc.array(
  fc.oneof(
    fc.record({
      start: fc.record({
        service: fc.constantFrom('shop', 'mail', undefined),
        drains: fc.boolean(),
        tasks: fc.array(fc.constantFrom('scheduled', 'unscheduled', 'absent'), { minLength: 2, maxLength: 2 })
      })
    }),
    fc.record({ stop: fc.nat() }),
    fc.record({ check: fc.nat(), count: fc.integer({ min: 1, max: 3 }) })
  ),
  { maxLength: 30, size: 'max' }
)

/** The schedules and workers of a server, which checks the guarantee at each removal. */
class Cluster {
  schedules = new Map()
  workers = []
  #started = 0

  async start({ service, drains, tasks: kinds }) {
    const taskOf = (name, schedule) => ({ name, settings: { schedule, job: {} }, checkAndPrice() {} })
    const own = kinds.flatMap((kind, index) =>
      kind === 'absent' ? [] : taskOf(`${service}-${index}`, kind === 'scheduled' && { expression: '@daily' })
    )
    // Without `service`, the shared task would make all workers count as one application.
    const tasks = [taskOf('shared'), ...own]
    const names = tasks.map(({ name }) => name)
    const declared = own.filter(({ settings }) => settings.schedule).map(({ name }) => name)
    const worker = { id: `worker-${++this.#started}`, service, names, declared }
    const connection = fakeConnection(async (_, path, { body }) => this.#respond(worker, path, body))
    const registry = {
      session: { connection, watchers: { fetcher: { worker } } },
      tasks: new Map(tasks.map((task) => [task.name, task]))
    }
    worker.schedules = new TaskSchedules(registry, tasks, new ScheduleOwner(registry, names, service, drains))
    for (const task of tasks) await worker.schedules.set(task)
    await worker.schedules.removeUndeclared()
    this.workers.push(worker)
  }

  ownedBy(service) {
    return [...this.schedules.keys()].filter((name) => name.startsWith(service)).sort()
  }

  #respond(worker, path, body) {
    if (path.startsWith('/jobSchedules')) return { schedules: [...this.schedules.values()] }
    if (path.startsWith('/workers')) {
      const infoOf = ({ id, names }) => ({ id, state: 'connected', queues: names.map((queue) => ({ queue })) })
      return { workers: this.workers.map(infoOf) }
    }
    const { key, annotations } = body
    if (path.endsWith(':schedule')) {
      this.schedules.set(key, { queue: key, key, annotations, setter: { id: worker.id, service: worker.service } })
      return {}
    }
    const { setter } = this.schedules.get(key)
    if (setter.service !== undefined) {
      assert.equal(worker.service, setter.service, `another service removed ${key}`)
      assert.ok(!worker.declared.includes(key), `a worker that declares ${key} removed it`)
      assert.ok(!this.workers.some(({ id }) => id === setter.id), `the setter of ${key} is still connected`)
    }
    this.schedules.delete(key)
    return {}
  }
}

test("a service's schedule ends only when its worker runs without it, and the setter has gone", async (t) => {
  t.mock.method(process, 'emitWarning', () => {})
  const property = fc.property(actions, async (sequence) => {
    const cluster = new Cluster()
    const { workers } = cluster
    for (const { start, stop, check, count } of sequence) {
      if (start) await cluster.start(start)
      else if (stop !== undefined) workers.splice(stop % workers.length, 1)
      else for (let left = count; left > 0; left--) await workers[check % workers.length]?.schedules.check()
    }
    const expected = ['shop', 'mail'].map((service) => {
      const running = workers.filter((worker) => worker.service === service)
      if (running.length === 0) return cluster.ownedBy(service)
      return [...new Set(running.flatMap(({ declared }) => declared))].sort()
    })
    for (let round = 0; round < ROUNDS_TO_SETTLE; round++) for (const { schedules } of workers) await schedules.check()
    assert.deepEqual([cluster.ownedBy('shop'), cluster.ownedBy('mail')], expected)
  })
  await fc.assert(property, { numRuns: 300 })
})
