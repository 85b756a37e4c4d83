/**
 * Arithmetic on wait and run histograms. Bin 0 holds times below 10 ms, each later bin is √2 times as wide as
 * the one before, and the last has no upper edge.
 */

import assert from 'node:assert'

const FIRST_EDGE_SECONDS = 0.01

type Bins = readonly number[] | null | undefined

/** Returns the sum of two histograms, or `null` if both are missing. */
export function addBins(a: Bins, b: Bins): number[] | null {
  const other = a ? b : null
  return (a ?? b)?.map((count, bin) => count + (other?.[bin] ?? 0)) ?? null
}

/** Returns the time in seconds within which `p` percent of the jobs fall, or `null` if there are none. */
export function percentile(bins: Bins, p: number): number | null {
  assert(typeof p === 'number' && p >= 1 && p <= 100, 'percentile: p must be a percent from 1 to 100, such as 95')
  const counts = bins ?? []
  const rank = (p / 100) * counts.reduce((sum, count) => sum + count, 0)
  let below = 0
  for (const [bin, count] of counts.entries()) {
    if (count > 0 && below + count >= rank) {
      if (bin === 0) return FIRST_EDGE_SECONDS
      const lowerEdge = FIRST_EDGE_SECONDS * Math.SQRT2 ** (bin - 1)
      return bin === counts.length - 1 ? lowerEdge : lowerEdge * Math.SQRT2 ** ((rank - below) / count)
    }
    below += count
  }
  return null
}
