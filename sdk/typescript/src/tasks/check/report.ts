/** `Millpond.checkWaitingJobs`: samples the waiting jobs of workflows, replays them side by side, and groups the findings. */

import { checkInteger, hasCode, invalidField, isQueueGone, messageOf, refuseUnknown } from '../../base/errors.js'
import { call } from '../../http/api.js'
import { isTransient } from '../../http/connection.js'
import { withoutWrites, type DroppedWrites } from '../../http/recording.js'
import { rethrowUnsupported } from '../../http/server.js'
import { jobPath } from '../../wire/paths.js'
import type { Job, JobAddress, WorkflowVersion } from '../../wire/types.js'
import type { Registry } from '../registry.js'
import { replay, type Finding } from './replay.js'

const SAMPLE_DEFAULT = 200
const SAMPLE_MAX = 1000

export interface CheckOptions {
  /** The maximum number of jobs to replay, 1 to 1,000. Default: 200. */
  sample?: number
  /** The queues to sample. Pass them if other services share the environment. Default: all that the key reaches. */
  queues?: readonly string[]
}

export interface CheckReport {
  /** The number of sampled jobs, without those that have finished or were deleted meanwhile. */
  checked: number
  /** The number of waiting jobs from which they were sampled. */
  waiting: number
  /** The largest group first. */
  problems: CheckProblem[]
  /** A sentence that describes the sample. */
  sampling: string
}

/** The sampled jobs of one workflow that have the same problem. */
export interface CheckProblem {
  workflow: string
  queue: string
  /**
   * `departure`: the code does not repeat a stored step, or a call's children. `input`: the schema refuses the input.
   * `undeclared`: no handler has the workflow in that version. `refused`: the replay breaks a rule of workflows.
   * `error`: the code throws an error of its own outside a step. `unreadable`: the job cannot be read, decoded or replayed.
   */
  kind: 'departure' | 'input' | 'undeclared' | 'refused' | 'error' | 'unreadable'
  step?: string
  count: number
  /** The IDs of the jobs. */
  jobs: string[]
  /** If it quotes an error, that is the first job's. */
  message: string
}

interface Sampled extends JobAddress {
  workflow: WorkflowVersion
}

interface Sample {
  jobs: Sampled[]
  workflows: (WorkflowVersion & { queue: string; waitingCount: number; sampledCount: number })[]
  positionCount: number
  sampledPositionCount: number
  missing: string[]
}

/** A job that a worker has started counts as sound. */
type Passed = 'sound' | 'ended'
type Verdict = Finding | Passed

/** The kind of each cause, and what follows "31 jobs" in its message. */
const CAUSES: Record<Finding['cause'], [CheckProblem['kind'], (step: string) => string]> = {
  missing_step: ['departure', (step) => `stored ${step}, which this code never asks for`],
  other_children: ['departure', (step) => `stored ${step} with other children than this code passes`],
  refused_signal: ['departure', (step) => `received the signal ${step}, which its schema now refuses`],
  steps_of_task: ['departure', (step) => `stored ${step} as a task, which a workflow cannot continue`],
  input: ['input', () => 'would be refused by the schema'],
  undeclared: ['undeclared', () => 'would find no handler in this app; if another service has it, pass queues'],
  lower_version: ['undeclared', () => 'started with a higher version than this code declares'],
  task: ['undeclared', () => 'started as a workflow, which this code declares as a task'],
  refusal: ['refused', () => 'would fail'],
  error: ['error', () => 'would fail, because the code throws'],
  unreadable: ['unreadable', () => 'could not be read or replayed']
}

/** The causes that the made-up response to a dropped write can bring about. */
const PATH_DEPENDENT: Finding['cause'][] = ['missing_step', 'other_children', 'refusal', 'error']

/** @internal */
export async function checkWaitingJobs(registry: Registry, options: CheckOptions): Promise<CheckReport> {
  refuseUnknown(options, ['sample', 'queues'])
  const { sample: size = SAMPLE_DEFAULT, queues } = options
  checkInteger('sample', size, 1, SAMPLE_MAX)
  if (queues !== undefined && !(Array.isArray(queues) && queues.length > 0))
    throw invalidField('queues', queues, 'an array of one or more queue names')
  return withoutWrites(async () => {
    const request = { body: { size, queues }, idempotent: true }
    const sample = await call<Sample>(registry.session.connection, 'POST', '/jobs:sampleWaiting', request).catch(
      (error: unknown) => rethrowUnsupported(error, 'checkWaitingJobs, which needs 0.6.0 or later')
    )
    const verdicts = await Promise.all(sample.jobs.map((job) => verdictOn(registry, job)))
    const waiting = sample.workflows.reduce((sum, { waitingCount }) => sum + waitingCount, 0)
    const checked = verdicts.filter((verdict) => verdict !== 'ended').length
    return { checked, waiting, problems: problemsOf(sample.jobs, verdicts), sampling: describe(sample, waiting) }
  })
}

async function verdictOn(registry: Registry, address: JobAddress): Promise<Verdict> {
  try {
    const job = await readWaiting(registry, address)
    if (typeof job === 'string') return job
    const finding = await findingOn(registry, job).catch(unreadable)
    if (!finding) return 'sound'
    // A job that has ended meanwhile can have lost its steps.
    const later = await readWaiting(registry, address)
    return typeof later === 'string' ? later : finding
  } catch (error) {
    return unreadable(error)
  }
}

async function readWaiting({ session }: Registry, { queue, id }: JobAddress): Promise<Job | Passed> {
  try {
    const job = await call<Job>(session.connection, 'GET', jobPath(queue, id))
    if (job.state === 'active') return 'sound'
    return job.state === 'created' || job.state === 'retry' ? job : 'ended'
  } catch (error) {
    if (hasCode(error, 'job_not_found') || isQueueGone(error)) return 'ended'
    throw error
  }
}

async function findingOn({ session, tasks }: Registry, job: Job): Promise<Finding | undefined> {
  const task = tasks.get(job.queue)
  if (!task?.hasHandler || task.name !== (job.workflow?.name ?? task.name)) return { cause: 'undeclared' }
  if (!task.workflow) return { cause: 'task' }
  if (task.workflow.version < (job.workflow?.version ?? 0)) return { cause: 'lower_version' }
  const dropped: DroppedWrites = {}
  const finding = await withoutWrites(() => replay(session, task, job), dropped)
  if (!finding || !dropped.first || !PATH_DEPENDENT.includes(finding.cause)) return finding
  const problem = `the code may need the response to ${dropped.first}, which a check does not send`
  return { cause: 'unreadable', detail: `${problem}; make that call inside a step` }
}

/** Rethrows an outage, which says nothing about the release. */
function unreadable(error: unknown): Finding {
  if (isTransient(error)) throw error
  return { cause: 'unreadable', detail: messageOf(error) }
}

function problemsOf(sampled: Sampled[], verdicts: Verdict[]): CheckProblem[] {
  const groups = new Map<string, Finding & { workflow: string; queue: string; jobs: string[] }>()
  for (const [index, { queue, id, workflow }] of sampled.entries()) {
    const verdict = verdicts[index]
    if (typeof verdict !== 'object') continue
    const key = JSON.stringify([queue, workflow.name, verdict.cause, verdict.step])
    const group = groups.get(key) ?? { ...verdict, workflow: workflow.name, queue, jobs: [] }
    group.jobs.push(id)
    groups.set(key, group)
  }
  const problems = [...groups.values()].map(({ workflow, queue, cause, step, detail, jobs }) => {
    const [kind, predicate] = CAUSES[cause]
    const quote = detail && (cause === 'error' ? ` (${detail})` : `: ${detail}`)
    const message = `${workflow}: ${counted(jobs.length, 'job')} ${predicate(JSON.stringify(step))}${quote ?? ''}`
    return { workflow, queue, kind, ...(step !== undefined && { step }), count: jobs.length, jobs, message }
  })
  return problems.sort((a, b) => b.count - a.count)
}

function describe({ jobs, workflows, positionCount, sampledPositionCount, missing }: Sample, waiting: number): string {
  const covered = workflows.filter(({ sampledCount }) => sampledCount > 0)
  const countNames = (all: Sample['workflows']) => new Set(all.map(({ queue, name }) => `${queue}/${name}`)).size
  return (
    `Sampled ${jobs.length} of ${counted(waiting, 'waiting job')}, in turns, from ` +
    `${countNames(covered)} of ${counted(countNames(workflows), 'workflow')}, ` +
    `${covered.length} of ${counted(workflows.length, 'version')} and ` +
    `${sampledPositionCount} of ${counted(positionCount, 'position')} (numbers of stored steps).` +
    (missing.length > 0 ? ` These queues do not exist: ${missing.join(', ')}.` : '')
  )
}

function counted(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`
}
