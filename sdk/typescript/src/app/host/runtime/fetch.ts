/** Calls the `fetch` handler. */

import type { ExportedHandler } from '../../index.js'
import type { RequestHead } from '../http/body.js'
import { handle } from '../http/handle.js'
import { createContext } from './context.js'

/** How long work after the response can keep the thread of a replaced version running. */
const WAIT_UNTIL_TIMEOUT_MS = 30_000

let overdue = Promise.resolve()

export function overdueSettled(): Promise<void> {
  return overdue
}

export async function runFetch(app: ExportedHandler, env: object, head: RequestHead): Promise<'settled' | 'overdue'> {
  const { ctx, settled, enter } = createContext((error) => console.error('millpond: waitUntil failed:', error))
  await handle(head, (request) => {
    if (typeof app.fetch !== 'function') return new Response('The app has no fetch handler\n', { status: 404 })
    const response = Promise.resolve(enter(() => app.fetch?.(request, env, ctx)))
    // The handler can outlive a client that disconnects. `handle` logs its errors.
    ctx.waitUntil(response.catch(() => {}))
    return response
  })
  let timer: NodeJS.Timeout | undefined
  const work = settled()
  const isOverdue = await Promise.race([
    work,
    new Promise<true>((resolve) => (timer = setTimeout(() => resolve(true), WAIT_UNTIL_TIMEOUT_MS)))
  ])
  clearTimeout(timer)
  if (!isOverdue) return 'settled'
  overdue = overdue.then(() => work)
  return 'overdue'
}
