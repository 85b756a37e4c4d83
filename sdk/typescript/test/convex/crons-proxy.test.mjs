// The crons of a project behind a proxy that refuses one of them.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { CronSchedules } from '../../dist/convex/crons.js'
import { connect } from '../../dist/http/connection.js'
import { useClient } from '../support/client.mjs'
import { startProxy } from '../support/proxy.mjs'

const fixture = useClient()
const schedule = { type: 'cron', cron: '0 0 1 1 *' }
const cron = (identifier) => ({ identifier, schedule, kind: 'action', fn: 'jobs:run', args: {} })

test('a cron that a proxy refuses keeps its schedule, and the others are still set and removed', async (t) => {
  const proxy = await startProxy(t, fixture.server.url)
  const connection = await connect({ url: proxy.url })
  t.after(() => connection.close())
  const sync = (names) => new CronSchedules(connection).sync(names.map(cron), new AbortController().signal)
  assert.deepEqual(await sync(['refused', 'old']), [])
  proxy.refuse = ({ url, body }) => url.endsWith(':schedule') && body.includes('refused') && 403
  await assert.rejects(sync(['refused', 'new']), { status: 403 })
  const { schedules } = await connection.request('GET', '/jobSchedules')
  assert.deepEqual(schedules.map(({ key }) => key).sort(), ['new', 'refused'])
})
