// Vercel's SDKs, at the versions that the compatibility tests pin, behind one interface.

import { execFileSync, spawn } from 'node:child_process'
import { EventEmitter, once } from 'node:events'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { createInterface } from 'node:readline'

import { repository } from '../support/server.mjs'

const PINS = join(repository, 'testing/blackbox/tests/vercel')
export const NODE_PROJECT = join(PINS, 'push/node')

const script = (name, ...args) => execFileSync(join(repository, 'scripts', name), args, { encoding: 'utf8' }).trim()
script('node-modules', NODE_PROJECT)
const venv = script('python-env', 'vercel-python', join(PINS, 'python/requirements.txt'))
const require = createRequire(join(NODE_PROJECT, 'package.json'))

function startPython(t, { QUEUE, APP_KEY, regions }) {
  const args = [
    '-W',
    'ignore:message was accepted',
    join(import.meta.dirname, 'sender.py'),
    ...regions.map(({ id }) => id)
  ]
  const env = { VERCEL_QUEUE_BASE_URL: `${QUEUE}/r/{region}`, VERCEL_QUEUE_TOKEN: APP_KEY }
  const child = spawn(join(venv, 'bin/python'), args, { env, stdio: ['pipe', 'pipe', 'inherit'] })
  t.after(() => child.kill('SIGKILL'))
  const outcomes = new EventEmitter().setMaxListeners(0)
  createInterface(child.stdout).on('line', (line) => {
    const outcome = JSON.parse(line)
    outcomes.emit(outcome.name, outcome)
  })
  return (region, [{ payload, idempotencyKey }]) => {
    child.stdin.write(`${JSON.stringify([region.id, payload, idempotencyKey])}\n`)
    return once(outcomes, payload.name)
  }
}

/** Returns senders whose `send(region, messages)` takes `size` messages, and returns a `messageId` or `error` for each. */
export function startSenders(t, example) {
  const balanced = ({ id }) => `${example.QUEUE}/r/${id}`
  const implicit = (region) => (region.id === 'iad1' ? example.QUEUE : balanced(region))
  // These are in flight between two regions when one fails.
  const forwarded = ({ id, neighbour }) => `${neighbour.url}/r/${id}`
  const node = (sdk, urlOf) => async (region, messages) => {
    const options = { region: region.id, token: example.APP_KEY, deploymentId: null }
    const client = new (require(sdk).PollingQueueClient)({ ...options, resolveBaseUrl: () => new URL(urlOf(region)) })
    if (messages.length > 1) return client.experimental_sendBatch('orders', messages)
    const [{ payload, idempotencyKey }] = messages
    return [await client.send('orders', payload, { idempotencyKey })]
  }
  return [
    { name: 'Python', size: 1, send: startPython(t, example) },
    { name: 'Node 0.6', size: 1, send: node('@vercel/queue', implicit) },
    { name: 'Node 0.11', size: 1, send: node('vercel-queue-0.11', balanced) },
    { name: 'Node 0.11 batch', size: 3, send: node('vercel-queue-0.11', balanced) },
    { name: 'Node 0.11 forwarded', size: 1, send: node('vercel-queue-0.11', forwarded) },
    { name: 'Node 0.6 forwarded batch', size: 3, send: node('@vercel/queue', forwarded) }
  ]
}
