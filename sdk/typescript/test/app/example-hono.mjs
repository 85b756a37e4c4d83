// A Hono app with a class entrypoint, a secret and a cron producer. package.test.mjs runs it with the packed SDK.

import assert from 'node:assert/strict'
import { mkdirSync, symlinkSync } from 'node:fs'
import { join, resolve } from 'node:path'

import { findDevSocket } from '../../dist/app/dev-socket.js'
import { Millpond } from '../../dist/index.js'
import { runCommand, startCommand, writeProject } from '../support/project.mjs'
import { startServer } from '../support/server.mjs'
import { LISTEN, makeDue } from './workers-project.mjs'

const FILES = {
  '.dev.vars': '\ufeff# Local only\r\nTOKEN="local-token"\r\n',
  'wrangler.toml': `name = "reports"
    main = "index.ts"
    triggers.crons = ["* * * * *"]
    queues.producers = [{ binding = "REPORTS", queue = "reports" }]
    queues.consumers = [{ queue = "reports", max_batch_timeout = 0 }]`,
  'index.ts': `import { env, WorkerEntrypoint } from 'cloudflare:workers'
    import { Hono } from 'hono'
    import { bearerAuth } from 'hono/bearer-auth'

    const app = new Hono().use(bearerAuth({ token: env.TOKEN })).post('/reports/:name', async (c) => {
      await c.env.REPORTS.send(c.req.param('name'))
      return c.text('queued', 202)
    })
    export default class extends WorkerEntrypoint {
      fetch(request: Request) { return app.fetch(request, this.env, this.ctx) }
      scheduled({ cron }) { this.ctx.waitUntil(this.env.REPORTS.send(cron)) }
      queue(batch) { for (const { body } of batch.messages) console.log('report', body) }
    }`
}

/** `project` has the archives installed, and `env` does not name the binary of the checkout. */
export async function exerciseHono(t, project, env) {
  const cwd = writeProject(FILES, join(project, 'reports'))
  mkdirSync(join(cwd, 'node_modules'))
  symlinkSync(resolve(import.meta.dirname, '../../node_modules/hono'), join(cwd, 'node_modules/hono'))
  const program = join(project, 'node_modules/.bin/millpond')

  async function exercise(command, variables, token, serverUrl) {
    const running = startCommand([command, ...LISTEN], { cwd, program, env: { ...env, ...variables } })
    t.after(() => running.stop('SIGKILL'))
    const [, url] = await running.until(/listening on (\S+)\n/)
    const post = (token) => fetch(`${url}/reports/a`, { method: 'POST', headers: { authorization: `Bearer ${token}` } })
    const millpond = await Millpond.connect({ url: await serverUrl() })
    await makeDue(millpond, '* * * * *').finally(() => millpond.close())
    await running.until(/report \* \* \* \* \*\n/)
    assert.deepEqual([(await post('wrong')).status, (await post(token)).status], [401, 202])
    await running.until(/report a\n/)
    const { code, stdout, stderr } = await running.stop()
    assert.equal(code, 0)
    assert.doesNotMatch(stdout + stderr, /-token|warning/)
  }
  await exercise('dev', {}, 'local-token', async () => `unix:${await findDevSocket(cwd)}`)

  const server = await startServer()
  t.after(() => server.stop())
  const deployed = await runCommand(['deploy', '--yes'], { cwd, program, env: { ...env, MILLPOND_URL: server.url } })
  assert.deepEqual([deployed.code, deployed.stderr], [0, ''])
  await exercise('host', { MILLPOND_URL: server.url, TOKEN: 'real-token' }, 'real-token', () => server.url)
  assert.doesNotMatch(await (await fetch(`${server.url}/v1/app/versions/1`)).text(), /(local|real)-token/)
}
