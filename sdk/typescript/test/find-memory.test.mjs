// The server's memory during a search by `data`.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { Millpond } from 'millpond'

import { collect, useClient } from './support/client.mjs'

const MIB = 1 << 20
const fixture = useClient()

/** Returns the most memory that the server has had resident. */
function peakBytes() {
  const status = readFileSync(`/proc/${fixture.server.pid()}/status`, 'utf8')
  return Number(/^VmHWM:\s+(\d+) kB$/m.exec(status)[1]) * 1024
}

test('searches by data over 4 MB jobs do not build the trees of their payloads', async (t) => {
  const millpond = await Millpond.connect({ url: fixture.server.url, requestTimeoutMs: 600_000 })
  t.after(() => millpond.close())
  const queue = millpond.jobQueue((await fixture.newQueue()).name)
  // Each of these objects takes 8 bytes as text and over 600 as a tree, so one payload's tree takes over 300 MB.
  const items = Array(500_000).fill({ a: 0 })
  const ids = []
  for (const last of [1, 2, 3]) ids.push((await queue.send({ items: [...items, { a: last }] })).id)
  // A new process, so that the peak of the sends cannot hide that of the searches.
  await fixture.server.restart()
  await queue.get()
  const before = peakBytes()

  // The last item decides, so each search reads every payload to its end.
  const find = async (a) => (await collect(queue.findJobs({ data: { items: [{ a }] } }))).map(({ id }) => id)
  assert.deepEqual(await Promise.all([find(3), find(4)]), [[ids[2]], []])
  const grownMib = Math.round((peakBytes() - before) / MIB)
  t.diagnostic(`the peak grew by ${grownMib} MiB from ${Math.round(before / MIB)} MiB`)
  assert.ok(grownMib < 200, `the peak grew by ${grownMib} MiB`)
})

test('a filter is limited to 10,000 values, because it is held as a tree', async () => {
  const queue = await fixture.newQueue()
  const find = (count) => collect(queue.findJobs({ data: Array(count).fill(0) }))
  assert.deepEqual(await find(10_000), [])
  await assert.rejects(find(10_001), { status: 400, field: 'data' })
})
