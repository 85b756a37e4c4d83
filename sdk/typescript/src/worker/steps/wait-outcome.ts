/** The outcome of a sleep, or of a wait for a signal. */

import { hasCode, TerminalError } from '../../base/errors.js'
import { parse, type StandardSchema } from '../../wire/schema.js'
import type { Outcome } from './call.js'
import { SignalTimeoutError } from './errors.js'
import type { Received } from './rules.js'
import { changesOf, restore, snapshot } from './snapshot.js'
import type { Replay, StoredStep } from './types.js'

/** Returns the outcome of one that has ended. `replay` keeps the schema's result, which a deploy could change. */
export async function outcomeOfWait(
  { name, state, result, replay }: Pick<StoredStep, 'name' | 'state' | 'result' | 'replay'>,
  schema?: StandardSchema,
  hidesValues?: boolean
): Promise<Received> {
  if (state === 'timed_out') return { outcome: { error: new SignalTimeoutError(name) } }
  if (replay?.mismatch) return { outcome: mismatched(replay.mismatch) }
  if (replay?.parsed !== undefined) return { outcome: { value: restore(replay.parsed, result) } }
  if (!schema) return { outcome: { value: result } }
  const given = snapshot(result)
  try {
    const subject = `the data of signal ${JSON.stringify(name)}`
    const value = await parse(schema, result, { subject, field: 'data', hidesValues })
    return { outcome: { value }, replay: { parsed: changesOf(snapshot(value), given) } }
  } catch (error) {
    if (!hasCode(error, 'invalid_field')) return { outcome: { error, keepsSignal: true } }
    const mismatch = { message: error.message, field: error.field }
    return { outcome: mismatched(mismatch), replay: { mismatch } }
  }
}

function mismatched({ message, field }: NonNullable<Replay['mismatch']>): Outcome {
  return { error: Object.assign(new TerminalError(message), { field }) }
}
