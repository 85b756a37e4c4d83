import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'

import { env } from '../support/archives.mjs'
import { startCommand } from '../support/project.mjs'
import { temporaryDirectory } from '../support/server.mjs'

/** Only detects a hang: the demo works through its history first, which is slow under emulation. */
const START_TIMEOUT_MS = 600_000

/** Runs `millpond demo` until its dashboard shows the sample workload, and stops it with Ctrl-C. */
export async function assertDemoRuns(t, program) {
  const cwd = temporaryDirectory()
  const demo = startCommand(['demo'], { runner: [], program, cwd, env: { ...env, TMPDIR: cwd } })
  t.after(() => demo.stop('SIGKILL'))
  const [, url] = await demo.until(/Open the dashboard at (\S+)\n/, START_TIMEOUT_MS)
  assert.match(await (await fetch(url)).text(), /webhooks-dead/)
  const { groups } = await (await fetch(`${url}v1/queues/emails/failures`)).json()
  assert.ok(groups.length > 0)
  assert.equal((await demo.stop('SIGINT')).code, 0)
  assert.deepEqual(readdirSync(cwd), [])
}
