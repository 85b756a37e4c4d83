// Stores each message of the workflow runtime as a job, and posts it to this process's own workflow route. A job stays
// leased until that request ends, so the work of a process that dies is delivered again.

import { type IncomingMessage, request } from 'node:http'
import { text } from 'node:stream/consumers'
import { MessageId, type Queue } from '@workflow/world'
import { Millpond, SnoozeError } from 'millpond'

interface Message {
  queueName: string
  headers?: Record<string, string>
  body: string
  /** Set on a job that only enqueues this message again, under this key. */
  relayKey?: string
}

const OPTIONS = {
  // A step that awaits a child run holds a slot, so a small number can deadlock.
  concurrency: 50,
  // How soon a dead replica's jobs are retried. A thread sends the heartbeats, so a step may take longer.
  heartbeatMs: 10_000,
  expireInMs: 24 * 3_600_000,
  // The runtime fails the run after about 48 deliveries. A job that ended sooner would leave it running forever.
  retryLimit: 100,
  retryDelayMaxMs: 15 * 60_000,
  policy: 'singleton'
} as const

export function createQueue() {
  const millpond = new Millpond()
  const task = millpond.task('workflow', OPTIONS, async ({ relayKey, ...message }: Message, job): Promise<void> => {
    if (relayKey) return void (await task.enqueue(message, { singletonKey: relayKey }))
    // On attempt 1 the runtime assumes an empty event log, and would repeat finished steps. A job that was returned at
    // a shutdown has used no attempt, so the count starts at 2.
    const timeoutSeconds = await deliver(message, { id: job.id, attempt: job.retryCount + 2, signal: job.signal })
    // A snooze keeps the job's ID, by which the runtime recognizes the steps that this message owns.
    if (timeoutSeconds !== undefined) throw new SnoozeError({ delayMs: Math.ceil(timeoutSeconds * 1000) })
    await replayAfterStep(message)
  })

  /**
   * Replays the run of a step's message. An earlier delivery may have logged further steps and died before it enqueued
   * them, and only a replay enqueues those. A job that was returned at a shutdown looks new, so every step needs this.
   */
  async function replayAfterStep(message: Message): Promise<void> {
    const { runId, stepId } = JSON.parse(message.body) as { runId?: string; stepId?: string }
    if (!stepId) return
    // A replay enqueues every pending step, so steps that end together share one. The debounced job only relays it: a
    // newer one replaces its retry, and a replay that has started a step must be retried under its own ID.
    const relay = { ...message, body: JSON.stringify({ runId }), relayKey: `${runId}:replay` }
    await task.enqueue(relay, { singletonKey: `${runId}:relay`, debounceDelayMs: 1000 })
  }

  const send: Queue['queue'] = async (queueName, payload, { headers, idempotencyKey, delaySeconds = 0 } = {}) => {
    const message = { queueName, headers, body: JSON.stringify(payload, encodeBytes) }
    const options = {
      // Messages without a key replay their run. The PostgreSQL world runs those one at a time, but only per process.
      singletonKey: idempotencyKey ?? ('runId' in payload ? payload.runId : undefined),
      delayMs: Math.ceil(delaySeconds * 1000),
      retryLimit: '__healthCheck' in payload ? 0 : undefined
    }
    let job = await task.enqueue(message, { ...options, dedupKey: idempotencyKey })
    // A timer that is early by this replica's clock enqueues itself again, while its own job still holds the key.
    const isTimer = delaySeconds > 0 && !('stepId' in payload)
    if (isTimer && !job.created && (await job.get())?.state === 'active') job = await task.enqueue(message, options)
    return { messageId: MessageId.parse(job.id) }
  }

  return { send, work: async () => void (await millpond.work()), close: () => millpond.close() }
}

/** Encodes binary values as the workflow route expects them. */
function encodeBytes(_key: string, value: unknown) {
  return value instanceof Uint8Array ? { __type: 'Uint8Array', data: Buffer.from(value).toString('base64') } : value
}

/** Runs a message. Returns the seconds after which the runtime wants it again, if it does. */
async function deliver(message: Message, delivery: { id: string; attempt: number; signal: AbortSignal }) {
  const base = process.env.WORKFLOW_LOCAL_BASE_URL ?? `http://127.0.0.1:${process.env.PORT ?? 3000}`
  const url = `${base.replace(/\/$/, '')}/.well-known/workflow/v1/flow`
  const headers = {
    ...message.headers,
    'content-type': 'application/json',
    'x-vqs-queue-name': message.queueName,
    'x-vqs-message-id': delivery.id,
    'x-vqs-message-attempt': delivery.attempt
  }
  let response: IncomingMessage
  try {
    // `fetch` would give up after five minutes, and the retry would overlap with the step that still runs.
    response = await new Promise((resolve, reject) => {
      request(url, { method: 'POST', headers, signal: delivery.signal, agent: false }, resolve)
        .on('error', reject)
        .end(message.body)
    })
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ECONNREFUSED') throw error
    // The app is starting or stopping, which must not use an attempt.
    console.warn(`Nothing listens at ${base}. If this continues, set PORT or WORKFLOW_LOCAL_BASE_URL.`)
    throw new SnoozeError({ delayMs: 1000 })
  }
  const body = await text(response)
  if (response.statusCode !== 200) throw new Error(`${url} returned ${response.statusCode}: ${body}`)
  return (JSON.parse(body) as { timeoutSeconds?: number }).timeoutSeconds
}
