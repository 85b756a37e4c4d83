/** Steps without a server, for `Task.run`. Nothing is stored, and nothing waits. */

import { invalidField, MillpondError } from '../../base/errors.js'
import type { Steps } from '../../wire/step-types.js'
import { resultJson } from './checks.js'
import { stepCalls, StepRunner, type StepKey, type StoredStep } from './runner.js'

/** Calls a handler. The first wait for each name in `signals` gets that data, and other waits time out. */
export function runLocally<T>(
  scope: string,
  signals: Record<string, unknown>,
  handler: (steps: Steps) => Promise<T>
): Promise<T> {
  if (typeof signals !== 'object' || signals === null)
    throw invalidField('signals', signals, 'an object of data by name')
  const outcomeOf = ({ kind, name, occurrence }: StepKey, durationMs?: number, json?: string): StoredStep => {
    if (kind !== 'wait') return completed(json)
    if (occurrence === 1 && Object.hasOwn(signals, name)) return completed(resultJson(signals[name]))
    if (durationMs !== undefined) return { number: 0, state: 'timed_out' }
    const remedy = 'pass signals or waitForSignal in the second argument of run'
    throw new MillpondError('invalid_state', `the wait for signal ${JSON.stringify(name)} would never end: ${remedy}`)
  }
  return new Promise((resolve, reject) => {
    const runner = new StepRunner({
      scope,
      throwIfEnded() {},
      find: () => undefined,
      store: (...step) => Promise.resolve().then(() => outcomeOf(...step)),
      trace: (_, run) => run(),
      decide() {},
      warn() {},
      abandon: reject
    })
    Promise.allSettled([handler(stepCalls(() => runner))])
      .then(([outcome]) => runner.finish(outcome) as Promise<T>)
      .then(resolve, reject)
  })
}

function completed(json: string | undefined): StoredStep {
  return { number: 0, state: 'completed', result: json && JSON.parse(json) }
}
