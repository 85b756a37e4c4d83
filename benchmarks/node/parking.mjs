// Measures the memory of `millpond host` with its app loaded and parked, and the time that waking adds.

import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'

import { AppApi } from '../../sdk/typescript/dist/app/api.js'
import { connect } from '../../sdk/typescript/dist/http/connection.js'
import { startServer, temporaryDirectory } from '../../sdk/typescript/test/support/server.mjs'
import { eventually } from '../../sdk/typescript/test/support/wait.mjs'
import { rounds, spread } from './measure.mjs'

const SDK = join(import.meta.dirname, '../../sdk/typescript')
const BIN = join(SDK, 'dist/bin.js')
/** The time for the threads to exit and for the heap to shrink. */
const SETTLE_MS = 500
const TIMEOUT_MS = 30_000
const QUEUE = `queue: () => console.log('delivered')`
const MINIMAL = `export default { fetch: () => new Response('ok'), ${QUEUE} }`
const TYPICAL = `import { Hono } from 'hono'
import { z } from 'zod'
const query = z.object({ name: z.string().optional() })
export default { fetch: new Hono().get('/', (c) => c.json(query.parse(c.req.query()))).fetch, ${QUEUE} }`
const CASES = [
  ['Minimal', MINIMAL, {}],
  ['Hono and Zod', TYPICAL, {}],
  ['Hono and Zod, `MALLOC_MMAP_THRESHOLD_=8192`', TYPICAL, { MALLOC_MMAP_THRESHOLD_: '8192' }]
]

const server = await startServer()
const connection = await connect({ url: server.url })
const api = new AppApi(connection)

function deploy(code) {
  const directory = temporaryDirectory()
  const queues = { consumers: [{ queue: 'jobs', maxBatchSize: 1 }] }
  writeFileSync(join(directory, 'runlot.json'), JSON.stringify({ name: 'bench', main: 'index.js', queues }))
  writeFileSync(join(directory, 'index.js'), code)
  symlinkSync(join(SDK, 'node_modules'), join(directory, 'node_modules'))
  execFileSync(process.execPath, [BIN, 'deploy', directory, '--yes', '--server', server.url])
  return directory
}

/** Returns the resident megabytes, and the anonymous part. The rest is mostly Node's binary, which processes share. */
function memory(pid) {
  const status = readFileSync(`/proc/${pid}/status`, 'utf8')
  return [/VmRSS:\s*(\d+)/, /RssAnon:\s*(\d+)/].map((field) => Math.round((field.exec(status)[1] * 1024) / 1e6))
}

async function milliseconds(action) {
  const start = performance.now()
  await action()
  return performance.now() - start
}

async function measure(code, env) {
  const flags = ['--listen', '127.0.0.1:0', '--server', server.url, '--park-after', '500ms', '--health-path', '/healthz']
  const host = spawn(process.execPath, [BIN, 'host', deploy(code), ...flags], { env: { ...process.env, ...env } })
  const exited = once(host, 'exit')
  createInterface(host.stderr).on('line', (line) => /parked|waking|stopping/.test(line) || console.error(line))
  const lines = createInterface(host.stdout)
  const nextLine = () => once(lines, 'line', { signal: AbortSignal.timeout(TIMEOUT_MS) })
  try {
    const url = (await nextLine())[0].replace('listening on ', '')
    const request = async (path = '/') => {
      const response = await fetch(url + path)
      if (!response.ok) throw new Error(`${path} returned ${response.status}`)
      return response.text()
    }
    const message = () => Promise.all([nextLine(), api.send('jobs', '[{"json":1}]')])
    const park = async () => {
      await eventually('the app is parked', async () => (await request('/healthz')) === 'parked\n')
      await sleep(SETTLE_MS)
    }
    /** Wakes the app with `action`. `other` then loads the second thread. */
    const cycle = async (action, other) => {
      const cold = await milliseconds(action)
      await other()
      const warm = await milliseconds(action)
      const loaded = memory(host.pid)
      await park()
      return { times: [warm, cold], sizes: [...loaded, ...memory(host.pid)] }
    }
    await park()
    return await rounds([() => cycle(request, message), () => cycle(message, request)])
  } finally {
    host.kill()
    await exited
  }
}

const columns = (samples, key) => samples[0][key].map((_, index) => spread(samples.map((each) => each[key][index])))
const row = (...cells) => `| ${cells.join(' | ')} |`
const table = (...headings) => [row('App', ...headings), row('---', ...headings.map(() => '---:'))]

try {
  const sizes = table('Loaded, RSS in MB', 'Of that, private', 'Parked, RSS in MB', 'Of that, private')
  const times = table('Request in ms, loaded', 'Parked', 'Send to handler in ms, loaded', 'Parked')
  for (const [name, code, env] of CASES) {
    const [requests, messages] = await measure(code, env)
    sizes.push(row(name, ...columns([...requests, ...messages], 'sizes')))
    times.push(row(name, ...columns(requests, 'times'), ...columns(messages, 'times')))
  }
  console.log([...sizes, '', ...times].join('\n'))
} finally {
  await connection.close()
  await server.stop()
}
