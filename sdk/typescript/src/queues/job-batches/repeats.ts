/** Numbers equal jobs, so that the server derives distinct IDs for them, and the same IDs in a second run. */

import { createHash } from 'node:crypto'
import { types } from 'node:util'

import type { NewJob } from '../../wire/types.js'
import type { StepTry } from '../../worker/steps/run-step.js'

/** A server before 0.5.0 takes no `digest`, and a `repeat` of only 32 bits. */
const OLDER_OFFSETS = 2 ** 31

/** The fields from which the server derives a job's ID, or recognises the repeat of a job that has one. */
export interface Numbering {
  current: { digest?: string; repeat?: number }
  older: { repeat?: number }
}

export class Repeats {
  readonly #offset: number
  readonly #offered = new Map<number, number>()
  readonly #sent = new Map<number, number>()

  /** A stored step does not run again, so each step has its own range of numbers. */
  constructor(step?: StepTry) {
    const key = step && `${step.keyOccurrence}${step.keyGeneration}/${step.name}`
    this.#offset = key ? shorten(createHash('sha256').update(key).digest()) : 0
  }

  /** `sent` is the job after middleware, which can change it differently in each run. */
  next(queue: string, offered: NewJob<unknown>, sent: NewJob<unknown>): Numbering {
    const after = digestOf(queue, sent)
    const sentCount = count(this.#sent, after)
    const older = { repeat: (this.#offset % OLDER_OFFSETS) + sentCount }
    if (offered === sent) return { current: { repeat: this.#offset + sentCount }, older }
    const before = offeredDigest(queue, offered) ?? after
    const digest = before.equals(after) ? undefined : before.toString('hex')
    return { current: { digest, repeat: this.#offset + count(this.#offered, before) }, older }
  }
}

/** Returns the fields of a job with its own ID, if middleware has changed it, which can differ in each run. */
export function fingerprint(queue: string, offered: NewJob<unknown>, sent: NewJob<unknown>): Numbering | undefined {
  const before = offered === sent ? undefined : offeredDigest(queue, offered)
  if (!before || before.equals(digestOf(queue, sent))) return undefined
  return { current: { digest: before.toString('hex') }, older: {} }
}

/** Adds the digest of a job whose JSON the server does not get as it is: PostgreSQL reformats it, and a codec hides it. */
export function withDigest(numbering: Numbering | undefined, queue: string, sent: NewJob<unknown>): Numbering {
  const digest = numbering?.current.digest ?? digestOf(queue, sent).toString('hex')
  const current = { ...numbering?.current, digest }
  return { current, older: current }
}

/** A collision only skips a number, so a short digest is enough. */
function count(counts: Map<number, number>, digest: Buffer): number {
  const earlier = counts.get(shorten(digest)) ?? 0
  counts.set(shorten(digest), earlier + 1)
  return earlier
}

function shorten(digest: Buffer): number {
  return digest.readUIntBE(0, 6)
}

/** Returns the digest that the server computes. */
function digestOf(queue: string, job: NewJob<unknown>, replacer?: typeof keepContent): Buffer {
  const json = JSON.stringify(job.data, replacer)
  const hash = createHash('sha256')
  const length = Buffer.alloc(8)
  for (const part of [queue, json === 'null' ? '' : json, job.singletonKey, job.dedupKey, job.group?.id]) {
    const text = String(part ?? '')
    length.writeUInt32BE(Buffer.byteLength(text), 4)
    hash.update(length).update(text)
  }
  return hash.digest()
}

/** Returns undefined for a payload that only its middleware can encode, such as a cycle. */
function offeredDigest(queue: string, job: NewJob<unknown>): Buffer | undefined {
  try {
    return digestOf(queue, job, keepContent)
  } catch {
    return undefined
  }
}

/** Distinguishes the values that JSON refuses or empties, and that middleware commonly encodes. */
function keepContent(_: string, value: unknown): unknown {
  if (typeof value === 'bigint') return { $bigint: String(value) }
  return types.isMap(value) || types.isSet(value) ? { $entries: [...value] } : value
}
