// Writes pg-boss installations for the import tests.

async function withBoss({ PgBoss }, connectionString, schema, body) {
  const boss = await new PgBoss({ connectionString, schema, supervise: false }).start()
  try {
    return await body(boss)
  } finally {
    await boss.stop()
  }
}

/** Writes a single job and a flow of two, each with this trace context. */
export async function writeTraced({ PgBoss }, connectionString, schema, traceContext) {
  const propagator = { inject: (_, carrier) => Object.assign(carrier, traceContext), extract: (context) => context }
  const openTelemetry = { propagateContext: true, propagator }
  const boss = await new PgBoss({ connectionString, schema, supervise: false, openTelemetry }).start()
  try {
    await boss.createQueue('q')
    const flow = await boss.flow([
      { ref: 'a', name: 'q' },
      { ref: 'b', name: 'q', dependsOn: ['a'] }
    ])
    return [await boss.send('q'), ...Object.values(flow)]
  } finally {
    await boss.stop()
  }
}

/** Writes an installation that can be imported completely. Returns the IDs and what pg-boss reports about it. */
export function writeClean(library, url, schema) {
  return withBoss(library, url, schema, async (boss) => {
    await boss.createQueue('z/dead')
    await boss.createQueue('mail', {
      retryLimit: 5,
      deadLetter: 'z/dead',
      partition: true,
      notify: true,
      warningQueueSize: 9
    })
    await boss.updateQueue('z/dead', { deadLetter: 'mail' })
    await boss.createQueue('fifo', { policy: 'key_strict_fifo', retentionSeconds: 86_400 })
    await boss.createQueue('steps')
    await boss.createQueue('bulk')
    await boss.subscribe('signed up', 'mail')
    await boss.schedule(
      'mail',
      'DTSTART:20990101T090000\nRRULE:FREQ=DAILY',
      { n: 1 },
      { key: 'daily', tz: 'Asia/Tokyo', priority: 2 }
    )

    await boss.complete('mail', await boss.send('mail'), null, { includeQueued: true })
    const retried = await boss.send('mail', { n: 1 })
    for (let attempt = 0; attempt < 2; attempt++) await boss.fail('mail', await boss.fetch('mail'))
    const options = {
      priority: 3,
      singletonKey: 'k',
      group: { id: 'g', tier: 't' },
      expireInSeconds: 77,
      deleteAfterSeconds: 1
    }
    await boss.send(
      'mail',
      { text: "it's é" },
      { ...options, startAfter: 3600, retryBackoff: true, retryDelay: 4, retryDelayMax: 8 }
    )
    await boss.send('mail')
    await boss.updateQueue('mail', { heartbeatSeconds: 60 })

    // The second job overtakes the deferred first one and fails, so it heads the key.
    const fifo = [await boss.send('fifo', null, { singletonKey: 'k', startAfter: 3600 })]
    fifo.unshift(await boss.send('fifo', null, { singletonKey: 'k' }))
    await boss.fail('fifo', await boss.fetch('fifo'))
    await boss.update('fifo', undefined, { id: fifo[1], startAfter: 0 })
    fifo.push(await boss.send('fifo', null, { singletonKey: 'k' }))

    const flow = await boss.flow([
      { ref: 'done', name: 'steps' },
      { ref: 'waiting', name: 'steps' },
      { ref: 'child', name: 'steps', dependsOn: ['done', 'waiting'] },
      { ref: 'free', name: 'steps', dependsOn: ['done'] }
    ])
    await boss.complete('steps', flow.done, null, { includeQueued: true })
    await boss.insert('bulk', Array(1200).fill({}))

    return {
      ...{ retried, fifo, flow },
      queues: await boss.getQueues(['bulk', 'fifo', 'mail', 'steps', 'z/dead']),
      schedules: await boss.getSchedules(),
      mail: await boss.findJobs('mail', { queued: true }),
      bulk: (await boss.findJobs('bulk', { limit: 2000 })).map((job) => job.id)
    }
  })
}

/** Writes a queue `q` with a schedule for each key. */
export function writeSchedules(library, url, schema, expression, keys) {
  return withBoss(library, url, schema, async (boss) => {
    await boss.createQueue('q')
    for (const key of keys) await boss.schedule('q', expression, null, { key })
    return keys
  })
}

/** Writes jobs that must stay behind, and returns their IDs. */
export function writeObstacles(library, url, schema) {
  return withBoss(library, url, schema, async (boss) => {
    await boss.createQueue('q')
    await boss.createQueue('fifo', { policy: 'key_strict_fifo', retryLimit: 0 })
    await boss.createQueue('stately', { policy: 'stately' })
    const { active, child } = await boss.flow([
      { ref: 'active', name: 'q' },
      { ref: 'child', name: 'q', dependsOn: ['active'] }
    ])
    await boss.fetch('q')
    const { deleted, orphan } = await boss.flow([
      { ref: 'deleted', name: 'q' },
      { ref: 'orphan', name: 'q', dependsOn: ['deleted'] }
    ])
    await boss.deleteJob('q', deleted)

    const failed = await boss.send('fifo', null, { singletonKey: 'blocked' })
    await boss.fail('fifo', await boss.fetch('fifo'))
    const behind = await boss.send('fifo', null, { singletonKey: 'blocked' })
    const free = await boss.send('fifo', null, { singletonKey: 'free' })

    const retrying = await boss.send('stately')
    await boss.fail('stately', await boss.fetch('stately'))
    return { active, child, orphan, failed, behind, free, retrying, second: await boss.send('stately') }
  })
}

export function clearObstacles(library, url, schema, { active, orphan, failed }) {
  return withBoss(library, url, schema, async (boss) => {
    await boss.complete('q', active)
    await boss.deleteJob('q', orphan)
    return boss.deleteJob('fifo', failed)
  })
}
