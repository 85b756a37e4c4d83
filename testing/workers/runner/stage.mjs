// The server, proxy, worker and jobs of one scenario. The runner's own requests bypass the proxy and the SDKs.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { request } from 'node:http'
import { text } from 'node:stream/consumers'

import { startProxy } from '../../../sdk/typescript/test/support/proxy.mjs'
import { startServer } from '../../../sdk/typescript/test/support/server.mjs'
import { eventually } from '../../../sdk/typescript/test/support/wait.mjs'
import { Faults } from './faults.mjs'
import { listenForHandlers } from './handlers.mjs'

let serverCount = 0

export class Stage {
  /** Job IDs by their names in the scenario. */
  ids = {}

  static async open(t, driver, queue = {}) {
    // On its own loopback address, no other scenario can take the server's port during a restart.
    const server = await startServer({ listen: `127.0.0.${2 + (serverCount++ % 250)}:0` })
    t.after(() => server.stop('SIGKILL'))
    const proxy = await startProxy(t, server.url)
    const handlers = await listenForHandlers(t)
    const stage = Object.assign(new Stage(), { t, driver, server, proxy, handlers, faults: new Faults(proxy) })
    await stage.request('/jobQueues?queue_id=q', queue)
    return stage
  }

  /** Sends a POST if there is a body, and otherwise a GET. Returns undefined for a job that does not exist. */
  async request(path, body) {
    // Without an agent, no connection outlasts a restart.
    const options = { method: body ? 'POST' : 'GET', headers: { 'content-type': 'application/json' }, agent: false }
    const sending = request(`${this.server.url}/v1${path}`, options).end(JSON.stringify(body))
    const [response] = await once(sending, 'response')
    const json = JSON.parse(await text(response))
    if (json.code === 'job_not_found') return undefined
    assert.ok(response.statusCode < 300, `${path}: ${json.detail}`)
    return json
  }

  async job(name) {
    return (await this.request(`/jobQueues/q/jobs/${this.ids[name]}`)) ?? { state: 'deleted' }
  }

  runs(name) {
    return this.handlers.runsOf(this.ids[name])
  }

  /** Polls a condition, and fails at once if the worker exits without having been signalled. */
  until(what, condition) {
    return eventually(what, async () => {
      const value = await condition()
      assert.ok(value || this.worker?.exit === undefined || this.worker.child.killed, 'the worker exited')
      return value
    })
  }

  /** Returns the facts about a job that a scenario can expect. */
  async outcome(name) {
    const job = await this.job(name)
    const lines = this.runs(name).flatMap((run) => run.lines)
    return {
      state: job.state,
      runs: this.runs(name).length,
      aborts: lines.filter((line) => line === 'aborted').length,
      stepRuns: lines.filter((line) => line === 'step').length,
      failures: job.attempts?.length ?? 0,
      retries: job.retry_count,
      output: job.output ?? undefined,
      error: job.output?.message,
      outputError: job.output_error,
      logs: job.logs?.map((line) => line.text) ?? []
    }
  }
}
