/**
 * Groups the waiting jobs that unmet dependencies connect. Dependencies can be created only together with their
 * jobs, so each group is imported whole or not at all.
 */

import type { DependencyRow } from './source.js'

export interface Flow {
  /** The unmet dependencies of each job. Jobs are named by their labels. */
  parents: Map<string, string[]>
  /** Why the flow cannot be imported yet. */
  obstacle?: string
}

export function labelOf(queue: string, id: string): string {
  return `${queue} ${id}`
}

/** Returns the flow of each job that is part of one. */
export function groupFlows(dependencies: DependencyRow[]): Map<string, Flow> {
  const flows = new Map<string, Flow>()
  const flowOf = (label: string): Flow => {
    if (!flows.has(label)) flows.set(label, { parents: new Map([[label, []]]) })
    return flows.get(label)!
  }
  const merge = (a: Flow, b: Flow): void => {
    if (a === b) return
    const [smaller, larger] = a.parents.size < b.parents.size ? [a, b] : [b, a]
    larger.obstacle ??= smaller.obstacle
    for (const [label, parents] of smaller.parents) {
      larger.parents.set(label, parents)
      flows.set(label, larger)
    }
  }
  // How many of each child's pending dependencies no existing parent accounts for.
  const unexplained = new Map<string, number>()
  for (const row of dependencies) {
    const [child, parent] = [labelOf(row.child_name, row.child_id), labelOf(row.parent_name, row.parent_id)]
    const state = row.parent_state
    const counted = state !== null && (state !== 'completed' || row.parent_blocking)
    unexplained.set(child, (unexplained.get(child) ?? row.pending_dependencies) - Number(counted))
    if (state === 'created' || state === 'retry') {
      merge(flowOf(child), flowOf(parent))
      flowOf(child).parents.get(child)!.push(parent)
    } else if (state !== null && state !== 'completed') {
      flowOf(child).obstacle ??= `its flow waits for job ${parent}, which is ${state}`
    }
  }
  for (const [child, count] of unexplained) {
    if (count > 0) flowOf(child).obstacle ??= `its flow waits for a deleted dependency of job ${child}`
  }
  return flows
}
