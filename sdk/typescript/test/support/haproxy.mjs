import { spawn } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'

import { freePort } from './postgres.mjs'
import { temporaryDirectory } from './server.mjs'
import { eventually } from './wait.mjs'

/** Starts HAProxy in front of a web server, for the test `t`. Returns its URL. It responds with 503 in an outage. */
export async function startHaproxy(t, targetUrl) {
  const address = `127.0.0.1:${await freePort()}`
  const file = join(temporaryDirectory(), 'haproxy.cfg')
  writeFileSync(
    file,
    `listen web
      mode http
      bind ${address}
      timeout connect 2m
      timeout client 2m
      timeout server 2m
      retries 0
      server web ${new URL(targetUrl).host}\n`
  )
  // Debian keeps it off a user's PATH.
  const env = { PATH: `${process.env.PATH}:/usr/sbin` }
  const child = spawn('haproxy', ['-db', '-n', '64', '-f', file], { env, stdio: ['ignore', 'ignore', 'inherit'] })
  t.after(() => child.kill('SIGKILL'))
  const url = `http://${address}`
  await eventually('HAProxy listens', () => fetch(url, { method: 'HEAD' }).catch(() => false))
  return url
}
