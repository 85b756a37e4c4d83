// Pages while the database is down.

import { after, test } from 'node:test'

import { startPostgres } from '../../../sdk/typescript/test/support/postgres.mjs'
import { jobIn, open, shows, startServer } from './harness.mjs'

const postgres = await startPostgres()
after(() => postgres.stop())
const server = await startServer(undefined, await postgres.createDatabase())

test('a page that is opened during an outage recovers by itself', async t => {
  await server.api('jobQueues?queue_id=reports', {})
  const [id, page] = [await jobIn(server, 'reports', 'failed'), await open(t, server)]
  await postgres.stop()
  await page.goto('/ui/jobs')
  await shows(page, 'This page reloads when the server is available again.')
  await postgres.restart('SIGQUIT', 0)
  await page.getByText(id).waitFor()
})
