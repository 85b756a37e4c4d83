// A program whose spans and metrics are the same on pg-boss and on the adapter.

import { inSpan, pathsOf, registerTelemetry } from '../../support/telemetry.mjs'

/** Registers OpenTelemetry for the test `t`, or for the process, and returns what the program recorded. */
export async function recordTelemetry({ PgBoss }, options, t) {
  const { spans, ended, collect } = registerTelemetry(t)
  const boss = new PgBoss({ ...options, schedule: false, openTelemetry: { propagateContext: true } })
  await boss.start()
  try {
    for (const name of ['a/1', 'b', 'c']) await boss.createQueue(name)
    await inSpan('request', () => boss.send('a/1'))
    await boss.work('a/1', { pollingIntervalSeconds: 0.5 }, async ([job]) => {
      if (job.retryCount === 0) throw new RangeError('busy')
    })
    await Promise.all([ended('process a/1', 2), ended('complete a/1')])

    await boss.insert('b', [{}, {}])
    for (const data of [{ n: 1 }, { n: 2 }]) await boss.upsert('b', data, { singletonKey: 'k' })
    await boss.update('b', { n: 3 }, { singletonKey: 'k' })
    await boss.flow([
      { ref: 'x', name: 'b' },
      { ref: 'y', name: 'a/1', dependsOn: ['x'] }
    ])
    const jobs = await boss.fetch('b', { batchSize: 4 })
    await boss.touch('b', jobs[0])
    await boss.cancel('b', jobs)
    await boss.resume('b', jobs[0].id)
    await boss.deleteJob('b', jobs[1].id)

    await boss.insert('c', [{}])
    await boss.insert('c', [{}])
    await boss.work('c', { batchSize: 2, transactional: true }, (batch, db) => boss.send('b', batch, { db }))
    await Promise.all([ended('process c'), ended('complete c')])
  } finally {
    await boss.stop()
  }
  const textOf = (attributes) => JSON.stringify(attributes, Object.keys(attributes).sort())
  const anonymous = (attributes) => ({ ...attributes, 'messaging.message.id': 'messaging.message.id' in attributes })
  const describe = ({ name, kind, status, links, events, attributes, instrumentationScope: scope }) =>
    [scope.name, name, kind, textOf(status), links.length, events.length, textOf(anonymous(attributes))].join()
  const metrics = Object.values(await collect()).flatMap(({ descriptor: { name, unit }, dataPoints }) =>
    dataPoints.map(({ attributes, value }) => [name, unit, value.count ?? value, textOf(attributes)].join())
  )
  return { paths: pathsOf(spans()), spans: spans().map(describe).sort(), metrics: metrics.sort() }
}
