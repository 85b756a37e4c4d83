// Interleaved rounds and their summary.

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
