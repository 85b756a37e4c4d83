import assert from 'node:assert/strict'
import { test } from 'node:test'

import { toExpression } from '../../dist/app/config/crons.js'
import { eventually } from '../support/wait.mjs'
import { makeDue, schedulesOf, useProjects } from './workers-project.mjs'

const create = useProjects()
const RARE = '0 0 29 2 *'
const CODE = 'export default { scheduled: ({ cron, scheduledTime }) => console.log("ran", cron, scheduledTime) }'
const triggers = (...crons) => ({ triggers: { crons } })
const keysOf = async ({ millpond }) => (await schedulesOf(millpond)).map(({ key }) => key)

test("weekdays have Cloudflare's numbers", () => {
  const weekdays = {
    ...{ '*': '*', 1: '0', 7: '6', sun: '0', '2-6': '1,2,3,4,5', 'Fri-Mon': '5,6,0,1', '1,7': '0,6' },
    ...{ '*/2': '0,2,4,6', '2/3': '1,4', '6L': '5L', friL: '5L', '2#1': '1#1', L: '6' }
  }
  for (const [given, expected] of Object.entries(weekdays))
    assert.equal(toExpression(`0 1  * * ${given}`), `0 1 * * ${expected}`)
  for (const cron of ['* * * * 0', '* * * * 8', '* * * * 1-', '* * * *', '* * * * * *', '0 0 LW * *'])
    assert.throws(() => toExpression(cron), /expected|not supported/)
})

test('schedules follow deploys and rollbacks, and a trigger that cannot run is reported', async (t) => {
  const project = await create(t, {}, CODE)
  await project.deploy()
  assert.equal((await project.millpond.jobQueues().next()).done, true)

  project.configure(triggers('0 9 * * 2', '0 9 * * 6L', '0 9 L * *', '0 9 * * 2#1', '0 0 LW * *', '61 * * * *'))
  const { stdout, stderr } = await project.deploy()
  assert.match(stdout, /Cron triggers: "0 9 \* \* 2", /)
  assert.match(stderr, /^.*crons\[4\] is "0 0 LW \* \*", which will not run.*\n.*crons\[5\].*\n$/)
  const schedules = await schedulesOf(project.millpond)
  const weekdayOf = (cron) => schedules.find(({ key }) => key === cron).nextTime.getUTCDay()
  assert.deepEqual([schedules.length, ...['0 9 * * 2', '0 9 * * 6L', '0 9 * * 2#1'].map(weekdayOf)], [4, 1, 5, 1])

  project.configure(triggers(RARE))
  await project.deploy()
  assert.deepEqual(await keysOf(project), [RARE])
  project.configure({})
  await project.deploy()
  assert.deepEqual(await keysOf(project), [])

  await project.start('host')
  for (const [version, keys] of [
    ['3', [RARE]],
    ['1', []]
  ]) {
    assert.equal((await project.run('rollback', version, '--yes')).code, 0)
    await eventually(`the schedules are those of ${version}`, async () => `${await keysOf(project)}` === `${keys}`)
  }
})

test('each occurrence runs on one of several hosts', async (t) => {
  const project = await create(t, triggers('* * * * *'), CODE)
  await project.deploy()
  const hosts = [await project.start('host'), await project.start('host')]
  await makeDue(project.millpond, '* * * * *', hosts.length)
  // The clock can reach further occurrences while the test runs.
  const { createTime } = await eventually('a run has completed', async () => {
    for await (const job of project.millpond.jobQueue('app.crons').findJobs()) {
      if (job.state === 'completed') return job
    }
  })
  const ends = await Promise.all(hosts.map((host) => host.stop()))
  assert.deepEqual(
    ends.map(({ code }) => code),
    [0, 0]
  )
  const times = ends.flatMap(({ stdout }) => [...stdout.matchAll(/^ran \* \* \* \* \* (\d+)$/gm)].map((m) => +m[1]))
  assert.equal(new Set(times).size, times.length)
  assert.ok(times.includes(createTime.setUTCSeconds(0, 0)), `${times}`)
})

test('a run that a stop interrupts is not repeated, and the job of a removed trigger is skipped', async (t) => {
  const code = 'export default { scheduled: () => new Promise(() => console.log("started")) }'
  const project = await create(t, triggers(RARE), code)
  await project.deploy()
  const host = await project.start('host')
  const queue = project.millpond.jobQueue('app.crons')
  assert.ok((await queue.result((await queue.send({ cron: '1 1 1 1 *' })).id)).skipped)
  const { id } = await queue.send({ cron: RARE })
  await host.until(/started/)
  assert.equal((await host.stop()).code, 0)
  assert.notEqual((await queue.getJob(id)).state, 'created')
  assert.match(host.output.stderr, /cron trigger "0 0 29 2 \*" failed: the host stopped/)
})
