// Interleaved rounds and their summary, peak memory and CPU time.

import { readdirSync, readFileSync } from 'node:fs'

const TICK_MICROSECONDS = 10_000
const ROUNDS = Number(process.env.ROUNDS ?? 3)

export const median = (values) => values.toSorted((a, b) => a - b)[Math.floor(values.length / 2)]

/** Runs each measurement once per round, in turns, and returns the results of each. */
export async function rounds(measurements) {
  const results = measurements.map(() => [])
  for (let round = 0; round < ROUNDS; round++) {
    for (const [index, measure] of measurements.entries()) results[index].push(await measure(round))
  }
  return results
}

/** Formats the median and the range. */
export function spread(values) {
  const show = (value) => value.toLocaleString('en-US', { maximumFractionDigits: value < 100 ? 2 : 0 })
  return `${show(median(values))} (${show(Math.min(...values))}–${show(Math.max(...values))})`
}

/** Returns the most resident memory that a process has had. */
export function peakMegabytes(pid) {
  const [, kibibytes] = /VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))
  return Math.round((kibibytes * 1024) / 1e6)
}

/** Returns the CPU time of a process and its children, living or not, in microseconds. */
export function cpuTime(root) {
  let ticks = 0
  for (const pid of readdirSync('/proc').filter((name) => /^\d+$/.test(name))) {
    try {
      const fields = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ').at(-1).split(' ').map(Number)
      if (Number(pid) === root || fields[1] === root) ticks += fields[11] + fields[12] + fields[13] + fields[14]
    } catch {
      // The process has exited.
    }
  }
  return ticks * TICK_MICROSECONDS
}
