// The project in Runlot's documentation of queues: its config, and handlers that make the same calls.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { runCommand, startCommand, writeProject } from '../support/project.mjs'
import { startServer } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'

const FILES = {
  'runlot.json': {
    name: 'my-app',
    main: 'src/index.ts',
    queues: {
      producers: [{ binding: 'JOBS', queue: 'jobs' }],
      consumers: [{ queue: 'jobs', maxBatchSize: 10, maxBatchTimeout: 5, maxRetries: 3, deadLetterQueue: 'jobs-dead' }]
    }
  },
  // As there, the types are neither imported nor declared.
  'src/index.ts': `
    async function crawl(body: { url: string }, env: Env) {
      if (body.url === 'broken') throw new Error('cannot crawl')
      console.log('crawled', body.url)
    }
    export default {
      async fetch(request: Request, env: Env): Promise<Response> {
        const url = new URL(request.url).searchParams.get('u')
        await env.JOBS.send({ url })
        return new Response('queued')
      },
      async queue(batch: MessageBatch, env: Env, ctx: ExecutionContext) {
        for (const message of batch.messages) {
          try { await crawl(message.body, env); message.ack() } catch { message.retry({ delaySeconds: 60 }) }
        }
      }
    }`
}

test("Runlot's documented project is deployed, and acks and retries its messages", async (t) => {
  const server = await startServer()
  const options = { cwd: writeProject(FILES), env: { ...process.env, MILLPOND_URL: server.url } }
  const { stdout, stderr } = await runCommand(['deploy', '.', '--yes'], options)
  const host = startCommand(['host', '.', '--listen', '127.0.0.1:0'], options)
  t.after(() => host.stop().then(() => server.stop()))
  assert.match(stdout, /^Queue producers: env.JOBS → jobs\nQueue consumers: jobs\n/)
  assert.equal(stderr, '')

  // Ten messages fill a batch, so the test does not wait for its timeout.
  const [, url] = await host.until(/listening on (\S+)\n/)
  for (const page of [...'abcdefghi', 'broken']) {
    assert.equal(await (await fetch(`${url}/?u=${page}`)).text(), 'queued')
  }
  await host.until(/crawled i\n/)
  const jobs = await eventually('the broken page is delayed', async () => {
    const { queues } = await (await fetch(`${server.url}/v1/app`)).json()
    return queues.find((queue) => queue.delayed_count === 1)
  })
  assert.deepEqual([jobs.queue, jobs.ready_count, jobs.in_flight_count, jobs.dead_letter_count], ['jobs', 0, 0, 0])
  assert.equal(host.output.stdout.match(/^crawled /gm).length, 9)
})
