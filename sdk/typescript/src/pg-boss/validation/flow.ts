/** Checks of a flow's shape, so that a bad one fails the same way over HTTP and in a transaction. */

import assert from 'node:assert'
import { JOBS_PER_REQUEST } from '../../wire/request-limits.js'
import type { FlowJob } from '../types/index.js'
import { checkName, checkSendOptions } from './jobs.js'
import { isText } from './rules.js'

export function checkFlow(jobs: FlowJob[]): void {
  assert(Array.isArray(jobs), 'flow requires an array of jobs')
  assert(jobs.length >= 2, 'flow requires at least 2 jobs')
  assert(jobs.length <= JOBS_PER_REQUEST, `flow cannot exceed ${JOBS_PER_REQUEST} jobs, but has ${jobs.length}`)
  const children = new Map<string, string[]>()
  for (const { ref, name, options } of jobs) {
    assert(isText(ref), 'each flow job must have a non-empty ref')
    assert(!children.has(ref), `duplicate ref: "${ref}"`)
    assert(isText(name), 'each flow job must have a non-empty name')
    checkName(name)
    checkSendOptions(options ?? {})
    children.set(ref, [])
  }
  assert(
    jobs.some((job) => job.dependsOn?.length),
    'flow requires at least one job with dependsOn'
  )
  for (const { ref, dependsOn } of jobs) {
    assert(Array.isArray(dependsOn ?? []), `dependsOn for ref "${ref}" must be an array`)
    for (const parent of dependsOn ?? []) {
      assert(isText(parent), 'dependsOn entries must be non-empty strings')
      assert(parent !== ref, `job "${ref}" cannot depend on itself`)
      const siblings = children.get(parent)
      assert(siblings, `dependsOn ref "${parent}" not found in flow`)
      siblings.push(ref)
    }
  }
  checkAcyclic(children)
}

function checkAcyclic(children: Map<string, string[]>): void {
  const cleared = new Set<string>()
  const descend = (ref: string, ancestors: string[]): void => {
    if (cleared.has(ref)) return
    const path = [...ancestors, ref]
    const repeat = ancestors.indexOf(ref)
    if (repeat >= 0) assert.fail(`flow contains a dependency cycle: ${path.slice(repeat).join(' -> ')}`)
    for (const child of children.get(ref) ?? []) descend(child, path)
    cleared.add(ref)
  }
  for (const ref of children.keys()) descend(ref, [])
}
