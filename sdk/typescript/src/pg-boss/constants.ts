/** The constants that pg-boss exports. */

import type { Clock, Events, JobStates } from './types/index.js'

function enumeration<const Name extends string>(...names: Name[]): Readonly<{ [Key in Name]: Key }> {
  return Object.freeze(Object.fromEntries(names.map((name) => [name, name])) as { [Key in Name]: Key })
}

export const states: JobStates = enumeration('created', 'retry', 'active', 'completed', 'cancelled', 'failed')
export const policies = enumeration('standard', 'short', 'singleton', 'stately', 'exclusive', 'key_strict_fifo')
export const events: Events = enumeration('error', 'warning', 'wip', 'stopped', 'bam', 'flow')
export const scheduleKinds = enumeration('cron', 'rrule')
export const scheduleMissedPolicies = enumeration('skip', 'once')
export const schedulePrecisions = enumeration('minute', 'second')
export const previewScheduleMaxCount = 1000

export const systemClock: Clock = {
  now: () => Date.now(),
  setTimeout: (callback, milliseconds) => setTimeout(callback, milliseconds),
  setInterval: (callback, milliseconds) => setInterval(callback, milliseconds),
  clearTimeout: (timer) => {
    clearTimeout(timer as NodeJS.Timeout)
  },
  clearInterval: (timer) => {
    clearInterval(timer as NodeJS.Timeout)
  }
}
