// Observes heartbeats on the server. The leases there are long, so that a slow machine cannot lose one.

import { eventually } from './wait.mjs'

export const HOUR_MS = 3_600_000

/** Waits until the server has stored `count` heartbeats of a job. Earlier ones count as one. */
export async function untilHeartbeats(queue, id, count) {
  const times = new Set()
  await eventually(`job ${id} has ${count} heartbeats`, async () => {
    const { startTime, heartbeatTime } = await queue.getJob(id)
    if (heartbeatTime > startTime) times.add(heartbeatTime.getTime())
    return times.size >= count
  })
}

const OBSERVER = `
  import { Millpond } from 'millpond'
  import { untilHeartbeats } from './heartbeats.mjs'
  const [options, queue, ids, count] = JSON.parse(process.argv[1])
  const client = await Millpond.connect(options)
  for (const id of ids) await untilHeartbeats(client.jobQueue(queue), id, count)
  await client.close()`

/** Returns the arguments of `execFileSync` that block until each job has `count` heartbeats. */
export function heartbeatObserver(options, queue, jobs, count = 1) {
  const input = JSON.stringify([options, queue.name, jobs.map(({ id }) => id), count])
  return [process.execPath, ['--input-type=module', '-e', OBSERVER, input], { cwd: import.meta.dirname }]
}
