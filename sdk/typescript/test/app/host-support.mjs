// Apps for the tests of the host. Handlers are deployed as source text, so they cannot use the test's variables.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { Writable } from 'node:stream'
import { after, before } from 'node:test'

import { AppApi } from '../../dist/app/api.js'
import { startHost } from '../../dist/app/host/host.js'
import { connect } from '../../dist/http/connection.js'
import { startServer, temporaryDirectory, uniqueEnvironment } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'

const HOUR_MS = 3_600_000
const BIN = join(import.meta.dirname, '../../dist/bin.js')
/** `await gate(env, NAME)` in a handler waits until the test calls `open(NAME)`. */
const PRELUDE = `import { existsSync } from 'node:fs'
async function gate(env, name) {
  while (!existsSync(env.DIRECTORY + '/' + name)) await new Promise((resolve) => setTimeout(resolve, 10))
}`

/** Runs a server for the tests of a file. Returns a function that creates an app in a new environment. */
export function useApps() {
  let server
  before(async () => (server = await startServer()))
  after(() => server.stop())
  return (t) => TestApp.create(t, server)
}

/** Returns a module whose default export has the methods of `handlers`. */
export function moduleOf(handlers) {
  return `${PRELUDE}\nexport default { ${Object.values(handlers).join()} }`
}

export function projectDirectory(name = 'app') {
  const directory = temporaryDirectory()
  writeFileSync(join(directory, 'runlot.json'), JSON.stringify({ name, main: 'index.ts' }))
  writeFileSync(join(directory, 'index.ts'), 'throw new Error("the host ran the files in its directory")')
  return directory
}

/** Collects a stream's text. */
export class Capture extends Writable {
  text = ''

  _write(chunk, _, done) {
    this.text += chunk
    done()
  }

  get lines() {
    return this.text.split('\n').slice(0, -1)
  }

  /** Waits until `count` lines match, and returns the lines that do. */
  async until(pattern, count = 1) {
    const matches = () => this.lines.filter((line) => pattern.test(line))
    await eventually(`${count} lines match ${pattern}`, () => matches().length >= count).catch((error) => {
      throw new Error(`${error.message}, in:\n${this.text}`)
    })
    return matches()
  }
}

export class TestApp {
  directory = projectDirectory()
  environment = uniqueEnvironment()
  stdout = new Capture()
  stderr = new Capture()
  #cleanups = []

  static async create(t, server) {
    const app = new TestApp()
    app.server = server
    app.connection = await app.connect(server.url)
    app.api = new AppApi(app.connection)
    t.after(async () => {
      for (const cleanup of app.#cleanups.reverse()) await cleanup()
    })
    await app.connection.ensureEnvironment()
    return app
  }

  async connect(url) {
    const connection = await connect({ url, environment: this.environment })
    this.#cleanups.push(() => connection.close())
    return connection
  }

  /** Deploys handlers, or a module's text, with the binding `JOBS` and, given `consumer`, a consumer of `jobs`. */
  deploy(code, { consumer, vars, ...deployment } = {}) {
    return this.api.deploy({
      name: 'app',
      bundle: typeof code === 'string' ? code : moduleOf(code),
      vars: { DIRECTORY: this.directory, ...vars },
      producers: [{ binding: 'JOBS', queue: 'jobs' }],
      consumers: consumer && [{ queue: 'jobs', max_batch_timeout: '0s', ...consumer }],
      ...deployment
    })
  }

  /** Starts a host in this process. */
  async start(connection = this.connection, options = {}) {
    const { directory, stdout, stderr } = this
    const host = await startHost({ connection, directory, listen: '127.0.0.1:0', stdout, stderr, ...options })
    this.#cleanups.push(() => Promise.all([host.stop(), host.stop()]))
    return host
  }

  /** Runs `millpond host`. `exited` resolves with the exit code. */
  spawn({ listen = '127.0.0.1:0', directory = this.directory, env, args = [] } = {}) {
    const connection = ['--server', this.server.url, '--environment', this.environment]
    const child = spawn(process.execPath, [BIN, 'host', directory, '--listen', listen, ...connection, ...args], {
      env: { ...process.env, ...env },
      stdio: ['ignore', 'pipe', 'pipe']
    })
    child.stdout.pipe(this.stdout, { end: false })
    child.stderr.pipe(this.stderr, { end: false })
    const exited = once(child, 'close').then(([code]) => code)
    this.#cleanups.push(() => (child.kill('SIGKILL'), exited))
    const url = async () => (await this.stdout.until(/^listening on /)).at(-1).replace('listening on ', '')
    return { child, exited, url }
  }

  open(gate) {
    writeFileSync(join(this.directory, gate), '')
  }

  /** Sends JSON bodies in one commit. */
  send(bodies, queue = 'jobs') {
    return this.api.send(queue, JSON.stringify(bodies.map((json) => ({ json }))))
  }

  /** Returns the ready, delayed and in-flight counts. */
  async depth(name = 'jobs') {
    const queue = (await this.api.get()).queues.find(({ queue }) => queue === name)
    return [queue.ready_count, queue.delayed_count, queue.in_flight_count]
  }

  /** Waits until `count` batches have ended, and returns all that have, oldest first. */
  ended(count, queue = 'jobs') {
    return eventually(`${count} batches of ${queue} have ended`, async () => {
      const { batches } = await this.connection.request('GET', '/app/batches', { query: { queue } })
      const ended = batches.filter((batch) => batch.outcome !== undefined).reverse()
      return ended.length >= count && ended
    })
  }
}

/** Returns a batch's outcome and how many of its messages were acked, retried and dead-lettered. */
export function summary({ outcome, acked, retried, dead }) {
  return [outcome, acked, retried, dead]
}

/** Holds this thread's timers of exactly `delayMs`. Returns a function that waits for one and fires the oldest. */
export function controlTimers(t, delayMs) {
  const { setTimeout, clearTimeout } = globalThis
  const pending = new Map()
  t.mock.method(globalThis, 'setTimeout', (callback, delay, ...args) => {
    const timer = setTimeout(callback, delay === delayMs ? HOUR_MS : delay, ...args)
    if (delay === delayMs) pending.set(timer, callback)
    return timer
  })
  t.mock.method(globalThis, 'clearTimeout', (timer) => {
    pending.delete(timer)
    clearTimeout(timer)
  })
  return async () => {
    const [timer, callback] = await eventually(`a timer of ${delayMs} ms is set`, () => [...pending][0])
    globalThis.clearTimeout(timer)
    callback()
  }
}
