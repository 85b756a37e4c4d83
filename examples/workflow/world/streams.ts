// Reads the streams of @workflow/world-postgres. The package's own reader depends on a LISTEN connection that never
// reconnects. This one reads from the table, and a notification only wakes it, so a lost one just delays a chunk.

import { EventEmitter } from 'node:events'
import { Client, type Pool } from 'pg'

const POLL_MS = 1000
const PAGE = `select id, data, eof from workflow.workflow_stream_chunks
  where stream_id = $1 and id > $2 order by id limit 100`
const COUNT = 'select count(*)::int from workflow.workflow_stream_chunks where stream_id = $1 and not eof'

export function createStreamReader(pool: Pool, onError: (error: Error) => void) {
  const subscription = createSubscription(pool, onError)

  /** Returns the chunks after an ID, or none while PostgreSQL is unavailable. */
  async function readPage(name: string, afterId: string) {
    try {
      return (await pool.query<{ id: string; data: Buffer; eof: boolean }>(PAGE, [name, afterId])).rows
    } catch (error) {
      onError(error as Error)
      return []
    }
  }

  /** Opens a stream at a chunk. A negative index counts from the end. */
  async function get(_runId: string, name: string, startIndex = 0) {
    let toSkip = startIndex
    if (startIndex < 0) toSkip += (await pool.query<{ count: number }>(COUNT, [name])).rows[0]?.count ?? 0
    let lastId = ''
    let isCancelled = false
    return new ReadableStream<Uint8Array>({
      async pull(controller) {
        let hasEnqueued = false
        while (!hasEnqueued && !isCancelled && !pool.ending) {
          // The wait starts before the read, which would otherwise miss a chunk that is written in between.
          const changed = subscription.nextChange(name)
          const chunks = await readPage(name, lastId)
          if (isCancelled) return
          for (const { id, data, eof } of chunks) {
            if (eof) return controller.close()
            lastId = id
            if (toSkip > 0) {
              toSkip--
            } else if (data.length > 0) {
              controller.enqueue(new Uint8Array(data))
              hasEnqueued = true
            }
          }
          if (chunks.length === 0) await changed
        }
        if (pool.ending) throw new Error('The world is closed.')
      },
      cancel() {
        isCancelled = true
      }
    })
  }

  return { get, close: subscription.close }
}

/** Listens for new chunks, on a connection that the next wait opens if there is none. */
function createSubscription(pool: Pool, onError: (error: Error) => void) {
  const changes = new EventEmitter().setMaxListeners(0)
  let listener: Client | undefined

  async function listen() {
    const client = new Client(pool.options)
    listener = client
    client.on('error', onError)
    client.on('end', () => (listener = undefined))
    client.on('notification', ({ payload = '{}' }) => {
      changes.emit(`stream:${(JSON.parse(payload) as { streamId: string }).streamId}`)
    })
    try {
      await client.connect()
      await client.query('listen workflow_event_chunk')
    } catch (error) {
      onError(error as Error)
      await client.end()
    }
  }

  /** Waits until a stream has a new chunk, or for at most `POLL_MS`. */
  function nextChange(name: string) {
    if (!listener) void listen()
    return new Promise<void>((resolve) => {
      const timer = setTimeout(wake, POLL_MS)
      changes.on(`stream:${name}`, wake)
      function wake() {
        clearTimeout(timer)
        changes.off(`stream:${name}`, wake)
        resolve()
      }
    })
  }

  return { nextChange, close: async () => listener?.end() }
}
