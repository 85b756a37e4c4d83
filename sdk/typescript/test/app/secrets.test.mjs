import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'

import { readSecrets } from '../../dist/app/secrets.js'
import { writeProject } from '../support/project.mjs'
import { eventually } from '../support/wait.mjs'
import { QUEUES, useProjects } from './workers-project.mjs'

const create = useProjects()
const read = (content) => readSecrets(join(writeProject({ '.dev.vars': content }), '.dev.vars'))

test('.dev.vars loads as editors save it', async () => {
  const text = `FIRST=plain\n# A comment\n\nexport SPACED = "a # b" # why
SINGLE='say "hi"'\nEMPTY=\nKEY="one\ntwo words\nthree"\nLAST=Grüße==`
  const values = {
    FIRST: 'plain',
    SPACED: 'a # b',
    SINGLE: 'say "hi"',
    EMPTY: '',
    KEY: 'one\ntwo words\nthree',
    LAST: 'Grüße=='
  }
  const windows = `\ufeff${text.replaceAll('\n', '\r\n')}\r\n`
  for (const content of [text, windows, Buffer.from(windows, 'utf16le')])
    assert.deepEqual(await read(content), { values, warnings: [] })
})

test('a mistake in .dev.vars is reported without its text', async () => {
  const { warnings } = await read('A=1\nhunter2 alone\nB="hunter2\n')
  assert.equal(warnings.length, 2)
  assert.match(warnings.join('\n'), /:2: this line is ignored.*\n.*value of B starts with an unclosed/)
  assert.doesNotMatch(warnings.join(), /hunter2/)
})

test('dev prefers .dev.vars to vars, and reloads it', async (t) => {
  const code = 'export default { fetch: (_, env) => Response.json(env) }'
  const project = await create(t, { vars: { A: 'var', B: 'var' } }, code, { '.dev.vars': 'A=first' })
  const dev = await project.start('dev')
  assert.deepEqual(await dev.json(), { A: 'first', B: 'var' })
  writeProject({ '.dev.vars': 'A=second' }, project.cwd)
  await dev.until(/unchanged at version 1/)
  assert.deepEqual(await dev.json(), { A: 'second', B: 'var' })
})

test("a host's environment is in env, below vars, without its own settings", async (t) => {
  const code = `export default { fetch: (_, env) =>
    Response.json([env.TOKEN, env.A, env.LOCAL, env.MILLPOND_URL, Object.keys(env)]) }`
  const config = { vars: { A: 'var' }, secrets: { required: ['LISTED', 'ABSENT'] } }
  const project = await create(t, config, code, { '.dev.vars': 'TOKEN=local\nLOCAL=local' })
  await project.deploy()
  const host = await project.start('host', [], { TOKEN: 'host', A: 'host', LISTED: 'host' })
  assert.deepEqual(await host.json(), ['host', 'var', null, null, ['A', 'LISTED']])
  await host.until(/these secrets are not set: LOCAL; .*--secrets-file \.dev\.vars/)
  await host.until(/the required secret ABSENT is not set/)
})

test('secrets are in no version, log or response, even if a handler throws them', async (t) => {
  const code = `const leak = (env) => new Error('got ' + env.FILED + ' and ' + env.EXPORTED)
    export default {
      async fetch(_, env) { await env.JOBS.send(1); throw leak(env) },
      queue(_, env) { throw leak(env) },
      scheduled(_, env) { throw leak(env) }
    }`
  // A retry of the batch would log the error again.
  const queues = { ...QUEUES, consumers: [{ ...QUEUES.consumers[0], retry_delay: 3600 }] }
  const config = { queues, triggers: { crons: ['0 0 29 2 *'] } }
  const project = await create(t, config, code, { '.dev.vars': 'FILED=hunter2-filed' })
  const deployed = await project.deploy()
  const host = await project.start('host', ['--secrets-file', '.dev.vars'], { EXPORTED: 'hunter2-exported' })
  const redacted = /got \[redacted\] and \[redacted\]/
  await fetch(host.url)
  await eventually('the batch has failed', async () => redacted.test(await project.api('app/batches')))
  const crons = project.millpond.jobQueue('app.crons')
  const { id } = await crons.send({ cron: '0 0 29 2 *' })
  await assert.rejects(crons.result(id), { code: 'job_failed' })

  const { stdout, stderr } = await host.stop()
  const responses = await Promise.all(['app', 'app/versions/1', `jobQueues/app.crons/jobs/${id}`].map(project.api))
  assert.match(responses[2], redacted)
  assert.equal(stderr.split(redacted).length - 1, 3)
  assert.doesNotMatch([deployed.stdout, deployed.stderr, stdout, stderr, ...responses].join(), /hunter2/)
})
