// A process that works tasks. Its handlers print `started`, and those of `hold` end with a line on stdin.

import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { Millpond } from 'millpond'

import { heartbeatObserver } from './heartbeats.mjs'

const { connect, names, options, listens, reraises, work, queue } = JSON.parse(process.argv[2])
const apps = names.map((name) => {
  const app = new Millpond(connect)
  app.task(name, options, async ({ blockedHeartbeats, releases = 1 }, job) => {
    console.log('started')
    if (blockedHeartbeats) execFileSync(...heartbeatObserver(connect, { name }, [job], blockedHeartbeats))
    else for (let count = 0; count < releases; count++) await once(process.stdin, 'data')
    return job.retryCount
  })
  return app
})
if (listens) process.once('SIGTERM', () => console.log('signalled'))
if (reraises) process.once('SIGTERM', () => process.kill(process.pid, 'SIGTERM'))
const workers = await Promise.all(apps.map((app) => app.work(work)))
if (queue) await apps[0].jobQueue(queue).work(() => {})
process.stdin.resume().on('end', async () => {
  await Promise.all(workers.map((each) => each.stop()))
  await apps[0].jobQueue(names[0]).get()
  console.log('still open')
})
console.log('working')
