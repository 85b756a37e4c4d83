/** Calls the `scheduled` handler. */

import type { ExportedHandler } from '../../index.js'
import type { Occurrence } from '../protocol.js'
import { describeError } from '../thread/describe.js'
import { createContext } from './context.js'

/** Returns the reason if the handler threw or a `waitUntil` promise rejected. */
export async function runScheduled(
  app: ExportedHandler,
  env: object,
  occurrence: Occurrence
): Promise<string | undefined> {
  if (typeof app.scheduled !== 'function') return 'the default export has no scheduled handler'
  let failure: string | undefined
  const { ctx, settled, enter } = createContext((error) => (failure ??= `waitUntil: ${describeError(error)}`))
  try {
    await enter(() => app.scheduled?.({ ...occurrence, type: 'scheduled', noRetry() {} }, env, ctx))
  } catch (error) {
    failure = describeError(error)
  }
  await settled()
  return failure
}
