// The server, senders and workers of one deploy or call scenario. The runner is the operator, and bypasses the proxy.

import assert from 'node:assert/strict'
import { createInterface } from 'node:readline'

import { startProxy } from '../../../sdk/typescript/test/support/proxy.mjs'
import { startServer } from '../../../sdk/typescript/test/support/server.mjs'
import { eventually } from '../../../sdk/typescript/test/support/wait.mjs'
import { Faults } from './faults.mjs'
import { startProcess } from './worker.mjs'

const TYPESCRIPT = {
  worker: [process.execPath, 'charges.mjs', 'worker'],
  sender: [process.execPath, 'charges.mjs', 'sender'],
  caller: [process.execPath, 'callers.mjs']
}
const PYTHON = {
  worker: [process.env.WORKER_PYTHON, '-m', 'millpond', 'worker', 'charges:app'],
  sender: [process.env.WORKER_PYTHON, 'charges.py'],
  caller: [process.env.WORKER_PYTHON, '-m', 'millpond', 'worker', 'callers:app', '--concurrency', '1', '--queues']
}

const bare = (_, input) => input
const named = (queue, input) => ({ task: `${queue}.run`, args: [input] })

/** The kinds of task. `other` is the language that sends to it by name, with this `payload`. */
export const KINDS = {
  tasks: { language: TYPESCRIPT, other: PYTHON, payload: bare },
  python: { language: PYTHON, other: TYPESCRIPT, payload: named },
  queue_task: { language: PYTHON, other: TYPESCRIPT, payload: bare }
}

const WORKER_ID = /"worker":\{[^}]*?"id":"([^"]+)"/
const isFetch = ({ verbs }) => verbs.includes('fetch')

const RELEASE = { name: 'only', queues: ['q'], currencies: ['eur'], jobOptions: {}, queueOptions: {} }

export class Fleet {
  #processes = []

  static async open(t, kind) {
    const server = await startServer()
    t.after(() => server.stop('SIGKILL'))
    const proxy = await startProxy(t, server.url)
    return Object.assign(new Fleet(), { t, kind, server, faults: new Faults(proxy), proxy })
  }

  get stderr() {
    return this.#processes.map(({ stderr }) => stderr).join('\n')
  }

  /** Resolves once the worker asks for jobs, which follows its declarations. */
  async startWorker(release, command = KINDS[this.kind].language.worker) {
    const fetchers = () => new Set(this.proxy.requests.filter(isFetch).map(({ body }) => WORKER_ID.exec(body)[1]))
    const earlier = fetchers()
    const worker = await this.#start(command, release)
    await this.until('the worker fetches', () => fetchers().size > earlier.size)
    return worker
  }

  /** Like `startWorker`, for these queues of the application that has calls. */
  startCaller(queues) {
    return this.startWorker({}, [...KINDS[this.kind].language.caller, queues.join()])
  }

  async stop(worker, signal = 'SIGTERM') {
    worker.child.kill(signal)
    await this.until('the worker exits', () => worker.exit !== undefined)
  }

  /** Returns `send(queue, input)`, which resolves with the job's path. */
  startSender(release) {
    return this.#startSender(KINDS[this.kind].language, release, bare)
  }

  /** Like `startSender`, for a service in the other language that knows only the task's name. */
  startSenderByName() {
    const { other, payload } = KINDS[this.kind]
    return this.#startSender(other, { queues: [] }, payload)
  }

  /** Sends by name to an existing queue, without the cost of a process. Returns the job's path. */
  async send(queue, input) {
    const jobs = [{ data: KINDS[this.kind].payload(queue, input) }]
    const { results } = await this.request('POST', `/jobQueues/${queue}:send`, { jobs })
    return `/jobQueues/${queue}/jobs/${results[0].id}`
  }

  async request(method, path, body) {
    const headers = { 'content-type': 'application/json' }
    const response = await fetch(`${this.server.url}/v1${path}`, { method, headers, body: JSON.stringify(body) })
    const json = await response.json()
    assert.ok(response.ok, `${path}: ${json.detail}`)
    return json
  }

  /** Returns a job once it has completed or failed for good. */
  ended(path) {
    return this.until(`${path} ends`, async () => {
      const job = await this.request('GET', path)
      return ['completed', 'failed'].includes(job.state) && job
    })
  }

  /** Polls a condition, and fails at once if a process exits without having been signalled. */
  until(what, condition) {
    return eventually(what, () => {
      for (const { exit, child } of this.#processes) assert.ok(exit === undefined || child.killed, 'a process exited')
      return condition()
    })
  }

  async #start(command, release) {
    const env = { SERVER_URL: this.proxy.url, KIND: this.kind, RELEASE: JSON.stringify({ ...RELEASE, ...release }) }
    const started = await startProcess(this.t, command, 'releases', env)
    this.#processes.push(started)
    return started
  }

  async #startSender(language, release, payload) {
    const { child } = await this.#start(language.sender, release)
    const ids = []
    createInterface(child.stdout).on('line', (id) => ids.push(id))
    return async (queue, input) => {
      child.stdin.write(`${JSON.stringify([queue, payload(queue, input)])}\n`)
      return `/jobQueues/${queue}/jobs/${await this.until('the job is sent', () => ids.shift())}`
    }
  }
}
