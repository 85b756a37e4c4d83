// A process that works a task of five steps. It prints each step that it runs, and is killed once that is stored.

import { writeSync } from 'node:fs'
import { Millpond } from 'millpond'

const app = new Millpond({ url: process.argv[2] })
const ran = new Set()
app.task('five', async (_, job) => {
  const pids = []
  for (const name of ['a', 'b', 'c', 'd', 'e']) {
    const run = () => {
      ran.add(name)
      writeSync(1, name)
      return process.pid
    }
    pids.push(await job.step(name, run))
    if (ran.has(name)) process.kill(process.pid, 'SIGKILL')
  }
  return pids
})
await app.work()
