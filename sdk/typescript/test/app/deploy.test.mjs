import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { after, before, describe, test } from 'node:test'
import { pathToFileURL } from 'node:url'

import { build } from '../../dist/app/bundle.js'
import { connect } from '../../dist/http/connection.js'
import { freePort } from '../support/postgres.mjs'
import { bin, runCommand, writeProject } from '../support/project.mjs'
import { startServer, temporaryDirectory, uniqueEnvironment } from '../support/server.mjs'

const CONFIG = {
  name: 'my-app',
  main: 'src/index.ts',
  queues: { producers: [{ binding: 'JOBS', queue: 'jobs' }], consumers: [{ queue: 'jobs' }] }
}
const FILES = { 'runlot.json': CONFIG, 'src/index.ts': 'export default { queue(): void {} }' }
const QUEUES = 'Queue producers: env.JOBS → jobs\nQueue consumers: jobs\n'

describe('bundles', () => {
  const files = {
    ...FILES,
    'src/index.ts': `import { createRequire } from 'node:module'
      import which from 'which'
      const require = createRequire(import.meta.url)
      export default { which, own: require('node:path').sep as string }`,
    'node_modules/which/package.json': {
      exports: { workerd: './no.js', worker: './no.js', node: './node.js' }
    },
    'node_modules/which/node.js': "module.exports = require('path').join('on', 'node')"
  }

  test("run on Node with CommonJS packages, and map to the project's files", async () => {
    const { bundle } = await build(writeProject(files))
    const { default: app } = await import(pathToFileURL(join(writeProject({ 'a.mjs': bundle }), 'a.mjs')))
    assert.deepEqual(app, { which: 'on/node', own: '/' })
    const map = JSON.parse(atob(bundle.split('base64,').at(-1)))
    assert.deepEqual(
      [map.sources.sort(), map.sourcesContent],
      [['node_modules/which/node.js', 'src/index.ts'], undefined]
    )
  })

  test('do not depend on where the project is', async () => {
    const link = join(temporaryDirectory(), 'link')
    symlinkSync(writeProject(files, join(temporaryDirectory(), 'a b/ü')), link)
    assert.equal((await build(link)).bundle, (await build(writeProject(files))).bundle)
  })

  test('fail with the file and line', async () => {
    for (const [changes, message] of [
      [{ 'src/index.ts': 'export default {\n  a: ,\n}' }, /src\/index.ts:2:6: Unexpected ","$/],
      [{ 'src/index.ts': "\nexport { default } from 'absent'" }, /src\/index.ts:2:25: Could not resolve "absent"$/],
      [
        { 'src/index.ts': "export { env as default } from 'cloudflare:sockets'" },
        /src\/index.ts:1:32: cannot import "cloudflare:sockets": the app runs on Node/
      ],
      [{ 'src/index.ts': 'export const a = 1' }, /runlot.json: main is "src\/index.ts", but .* no default export$/],
      [{ 'runlot.json': { ...CONFIG, main: 'a.ts' } }, /runlot.json: main is "a.ts", but that file does not exist$/],
      [{ 'src/index.ts': `export default '${'x'.repeat(2 ** 23)}'` }, /is \d+ bytes, limit 8388608$/]
    ]) {
      await assert.rejects(build(writeProject({ ...FILES, ...changes })), { name: 'UsageError', message })
    }
  })
})

describe('millpond deploy', { concurrency: 2 }, () => {
  let server
  before(async () => (server = await startServer()))
  after(() => server.stop())

  /** Returns a project and an environment of its own. */
  async function setUp(t, files = FILES) {
    const environment = uniqueEnvironment()
    const connection = await connect({ url: server.url, environment })
    t.after(() => connection.close())
    await connection.ensureEnvironment()
    const cwd = writeProject(files)
    const env = { ...process.env, MILLPOND_URL: server.url, MILLPOND_ENVIRONMENT: environment }
    return {
      connection,
      options: { cwd, env },
      configure: (changes) => writeProject({ 'runlot.json': { ...CONFIG, ...changes } }, cwd),
      deploy: (...args) => runCommand(['deploy', '.', ...args], { cwd, env }),
      version: async () => (await connection.request('GET', '/app')).version?.version
    }
  }

  test('refuses code that does not load, and a misspelt queues key', async (t) => {
    const files = { ...FILES, 'src/index.ts': "throw new Error('no key')\nexport default {}" }
    const { configure, deploy, version } = await setUp(t, files)
    const unloadable = await deploy('--yes')
    assert.deepEqual([unloadable.code, await version()], [2, undefined])
    assert.match(unloadable.stderr, /does not load: .*no key.*--no-load/s)
    assert.equal((await deploy('--yes', '--no-load')).code, 0)

    configure({ queues: undefined, queue: CONFIG.queues })
    assert.match((await deploy('--yes')).stderr, /runlot.json: queue is an unknown key, expected queues/)
    assert.equal(await version(), 1)
  })

  test('prints the queues, stores a version once, and keeps the messages of a removed consumer', async (t) => {
    const { connection, configure, deploy } = await setUp(t)
    assert.deepEqual(await deploy('--yes'), {
      code: 0,
      stdout: `${QUEUES}deployed my-app as version 1\n`,
      stderr: ''
    })
    assert.equal((await deploy('-y')).stdout, `${QUEUES}my-app is unchanged at version 1\n`)

    await connection.request('POST', '/app/queues/jobs:send', { body: { messages: [{ json: 1 }] } })
    configure({ queues: {} })
    assert.equal(
      (await deploy('--yes')).stdout,
      'Queue producers: none\nQueue consumers: none\nRemoved consumers: jobs (their messages stay)\ndeployed my-app as version 2\n'
    )
    assert.equal(Number((await connection.request('GET', '/queues/jobs')).status.ready_count), 1)
  })

  test('prints one object with --json, and needs --replace for another name', async (t) => {
    const { configure, deploy } = await setUp(t)
    await deploy('--yes')
    configure({ name: 'other', queues: { consumers: [{ queue: 'mail', maxBatchTimeout: 2 }] }, crons: [] })
    const refused = await deploy('--yes')
    assert.equal(refused.code, 1)
    assert.match(
      refused.stderr,
      /runlot.json: name is "other", but the deployed app is "my-app"; add --replace.*--shared/
    )

    const { bundle_bytes, ...rest } = JSON.parse((await deploy('--yes', '--replace', '--json')).stdout)
    assert.ok(bundle_bytes > 0)
    assert.deepEqual(rest, {
      name: 'other',
      version: 2,
      producers: [],
      consumers: [{ queue: 'mail', max_batch_timeout: '2s' }],
      removed_consumers: ['jobs'],
      warnings: ['runlot.json: these keys are not used: crons']
    })
  })

  test('changes nothing without confirmation, with bad input, or in a dry run', async (t) => {
    const { configure, deploy, version } = await setUp(t)
    const down = ['--server', `http://127.0.0.1:${await freePort()}`]
    assert.deepEqual(await deploy('--dry-run', ...down), { code: 0, stdout: QUEUES, stderr: '' })
    const cases = [
      [[], 2, /no terminal for a confirmation prompt; add --yes/],
      [['--yes', '--lease', '5'], 2, /Unknown option '--lease'/],
      [['--yes', '--server', 'ftp://127.0.0.1'], 2, /must be an http/],
      [['--yes', ...down], 3, /cannot reach the Millpond server/]
    ]
    for (const [args, code, message] of cases) {
      const result = await deploy(...args)
      assert.match(result.stderr, message)
      assert.equal(result.code, code)
    }
    configure({ queues: { '\u001b[2J': [] } })
    const { code, stderr } = await deploy('--yes')
    assert.match(stderr, /^millpond: cannot deploy: runlot.json: queues.\ufffd\[2J is an unknown key/)
    assert.deepEqual([code, await version()], [2, undefined])
  })

  test("names the file's key when the server refuses a field", async (t) => {
    const consumers = [{ queue: 'pulled', type: 'http_pull' }, { queue: 'reports' }]
    const files = {
      'wrangler.jsonc': { ...CONFIG, queues: { consumers } },
      'src/index.ts': FILES['src/index.ts']
    }
    const { options, deploy, version } = await setUp(t, files)
    assert.equal((await runCommand(['job-queue', 'create', 'reports'], options)).code, 0)
    const { code, stderr } = await deploy('--yes')
    assert.match(stderr, /cannot deploy: wrangler.jsonc: .*queues\.consumers\[1\]\.queue\b.*job queue/)
    assert.deepEqual([code, await version()], [1, undefined])
  })

  test('trusts a private certificate authority only with --ca-file', async (t) => {
    const cwd = writeProject(FILES)
    const request =
      'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -keyout key -out cert -addext subjectAltName=IP:127.0.0.1'
    execFileSync('openssl', request.split(' '), { cwd, stdio: 'ignore' })
    const secure = await startServer({
      args: ['--tls-cert', join(cwd, 'cert'), '--tls-key', join(cwd, 'key')]
    })
    t.after(() => secure.stop())
    const deploy = (...args) => runCommand(['deploy', '.', '--yes', '--url', secure.url, ...args], { cwd })
    assert.match((await deploy()).stderr, /self.signed certificate/)
    assert.match((await deploy('--ca-file', 'key')).stderr, /--ca-file key has no PEM certificate/)
    assert.match((await deploy('--ca-file', 'cert')).stdout, /as version 1/)
  })

  test('asks on a terminal', async (t) => {
    const { options, version } = await setUp(t)
    async function respond(answer) {
      const env = { ...options.env, SHELL: '/bin/sh', NODE: process.execPath, BIN: bin }
      const child = spawn('script', ['-qec', '"$NODE" "$BIN" deploy .', '/dev/null'], { ...options, env })
      child.stdin.write(answer)
      const [output, [code]] = await Promise.all([text(child.stdout), once(child, 'exit')])
      assert.match(output, /Queue consumers: jobs\s+Deploy my-app\? \[y\/N\]/)
      return [code, await version()]
    }
    assert.deepEqual(await respond('\n'), [1, undefined])
    assert.deepEqual(await respond('Y\n'), [0, 1])
  })

  test('leaves Vercel projects to the CLI, and has help for both forms', async (t) => {
    const experimentalTriggers = [{ type: 'queue/v2beta', topic: 'orders' }]
    const { options, deploy } = await setUp(t, {
      ...FILES,
      'vercel.json': { functions: { 'api/orders.ts': { experimentalTriggers } } },
      'api/orders.ts': ''
    })
    const vercel = await deploy(`--app=${server.url}`, '--deployment', 'dpl_1', '--dry-run')
    assert.match(vercel.stdout, /orders.*\/api\/orders/)
    assert.equal(vercel.code, 0)

    const neither = await runCommand(['deploy', '--environment', '.', 'api'], options)
    assert.match(neither.stderr, /--app is missing.*one of runlot.json/s)
    assert.equal(neither.code, 2)
    assert.match((await deploy('--help')).stdout, /--replace.*--shared.*--subscriber-path/s)
  })
})
