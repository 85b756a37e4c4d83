import assert from 'node:assert/strict'
import { test } from 'node:test'
import { z } from 'zod'

import { RefusedSignals } from '../dist/worker/steps/strict/signals.js'

/** Screens a wait that holds signal 1, beside the refused signal 2. Returns what the handler gets. */
async function receive(held) {
  const refused = { kind: 'signal', name: 'n', state: 'pending', refused: true, number: 2, result: 'later' }
  const stored = { kind: 'wait', name: 'n', state: 'completed', number: 0, signalNumber: 1, result: held }
  const store = async ({ accept_signal }) => ({ ...stored, signalNumber: accept_signal, result: refused.result })
  const call = { name: 'n', stored, write: (fields) => fields, noteStored: (step) => (call.stored = step) }
  const signals = new RefusedSignals({ journal: { store } }, [refused])
  return (await signals.screen(call, z.string(), () => true)).outcome.value
}

test('a refused signal that now fits passes only an earlier one that does not', async () => {
  assert.equal(await receive('earlier'), 'earlier')
  assert.equal(await receive(1), 'later')
})
