// Seeded call sequences that run on either implementation and record every result.
//
// They avoid what pg-boss leaves to chance. Jobs that one call creates share a creation time there, so they get
// distinct priorities and keys. Batches are compared as sets. Limits on keys and groups are tested with single
// fetches, because pg-boss applies them to a batch after choosing it.

const POLICIES = ['standard', 'short', 'singleton', 'stately', 'exclusive', 'key_strict_fifo']
const KEYS = ['a', 'b', 'c']
const UUID = /[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}/g
/** A throttle window that began in 2001 and ends in 2033. */
const WINDOW_SECONDS = 1e9

export async function runSequences({ PgBoss }, options, seeds, length) {
  const boss = await new PgBoss({ ...options, supervise: false, schedule: false }).start()
  try {
    const traces = []
    for (const seed of seeds) traces.push(await new Sequence(boss, seed).run(length))
    return traces
  } finally {
    await boss.stop()
  }
}

class Sequence {
  trace = []
  /** The IDs of the main queue's jobs, and the attempts that were fetched, oldest first. */
  ids = []
  attempts = []
  /** Stable names for the IDs that the implementation generates. */
  aliases = new Map()
  count = 0
  inFlows = new Set()

  constructor(boss, seed) {
    this.boss = boss
    this.seed = seed
    this.state = seed
    this.policy = POLICIES[seed % POLICIES.length]
    this.queue = `seed/${seed}`
    this.dead = `seed/${seed}-dead`
  }

  /** Returns a number below `n`, from the mulberry32 generator. */
  below(n) {
    let x = (this.state = (this.state + 0x6d2b79f5) | 0)
    x = Math.imul(x ^ (x >>> 15), x | 1)
    x ^= x + Math.imul(x ^ (x >>> 7), x | 61)
    return ((x ^ (x >>> 14)) >>> 0) % n
  }

  pick(...values) {
    return values[this.below(values.length)]
  }

  /** Returns `fields` one time in `n`, and otherwise no fields. */
  oneIn(n, fields) {
    return this.below(n) === 0 ? fields : {}
  }

  newId() {
    // IDs differ between queues, because pg-boss's update() would change a job with the same ID in another queue.
    const id = `${String(this.seed).padStart(8, '0')}-0000-4000-8000-${String(++this.count).padStart(12, '0')}`
    this.aliases.set(id, `#${this.count}`)
    this.ids.push(id)
    return id
  }

  recent(list) {
    return list.at(-1 - this.below(Math.min(list.length, 8) || 1))
  }

  newJob() {
    const id = this.newId()
    const options = {
      id,
      ...this.oneIn(this.policy === 'key_strict_fifo' ? 1 : 2, { singletonKey: this.pick(...KEYS) }),
      ...this.oneIn(3, { priority: this.pick(-1, 1, 2) }),
      ...this.oneIn(8, { startAfter: this.pick(3600, '2 hours', '2099-01-01') }),
      ...this.oneIn(3, { retryLimit: this.below(3) }),
      ...this.oneIn(10, { retryDelay: 3600 }),
      ...this.oneIn(3, { group: { id: this.pick('x', 'y'), ...this.oneIn(3, { tier: 'gold' }) } })
    }
    return { data: { n: this.count, color: this.pick('red', 'blue') }, options }
  }

  newJobs() {
    return KEYS.map((singletonKey) => {
      const { data, options } = this.newJob()
      return { data, options: { ...options, singletonKey, priority: 10 + this.count } }
    })
  }

  async call(method, args, normalize = (result) => result) {
    let result, outcome
    try {
      result = await this.boss[method](...args)
      outcome = { result: normalize(result) }
    } catch (error) {
      // pg-boss passes PostgreSQL's unique violation on.
      outcome = { error: ['23505', 'job_conflict'].includes(error.code) ? 'conflict' : error.message }
      // The adapter skips a waiting job that cannot fail because another job holds its FIFO key.
      if (method === 'fail' && error.code === '23505')
        outcome = { result: { jobs: [args[1]], requested: 1, affected: 0 } }
    }
    const text = JSON.stringify({ method, args, ...outcome }).replace(UUID, (id) => {
      if (!this.aliases.has(id)) this.aliases.set(id, `generated ${this.aliases.size}`)
      return this.aliases.get(id)
    })
    this.trace.push(JSON.parse(text))
    return result
  }

  async run(length) {
    await this.boss.createQueue(this.dead, { retryLimit: 4, expireInSeconds: 77 })
    await this.boss.createQueue(this.queue, { policy: this.policy, retryLimit: 1, deadLetter: this.dead })
    await this.send()
    const frequent = { send: 8, fetch: 8, settle: 10, edit: 3 }
    const weights = { ...frequent, revive: 2, insert: 1, flow: 1, redrive: 1, read: 2, whilePaused: 1 }
    const steps = Object.entries(weights).flatMap(([step, weight]) => Array(weight).fill(step))
    for (let step = 0; step < length; step++) await this[this.pick(...steps)]()
    for (const name of [this.queue, this.dead]) await this.call('findJobs', [name], describeJobs)
    // pg-boss's total leaves out finished jobs until a later monitor pass.
    await this.call('getQueueStats', [this.queue], ([stats]) => ({
      ...stats,
      capturedOn: undefined,
      totalCount: undefined
    }))
    await this.call(this.pick('deleteQueuedJobs', 'deleteStoredJobs', 'deleteAllJobs'), [this.queue])
    return this.trace
  }

  async send() {
    const { data, options } = this.newJob()
    const throttle = this.oneIn(8, { singletonSeconds: WINDOW_SECONDS, singletonNextSlot: this.pick(true, false) })
    await this.call('send', [
      this.queue,
      data,
      { ...options, ...throttle, ...this.oneIn(20, { id: this.recent(this.ids) }) }
    ])
  }

  async insert() {
    const jobs = this.newJobs().map(({ data, options }) => ({ data, ...options }))
    await this.call('insert', [this.queue, jobs, { returnId: this.pick(true, false) }])
  }

  async flow() {
    const parents = [[], this.pick([], ['0']), this.pick(['0'], ['0', '1'])]
    const jobs = this.newJobs().map((job, index) => ({
      ...job,
      ref: `${index}`,
      name: this.queue,
      dependsOn: parents[index]
    }))
    if (!(await this.call('flow', [jobs]))) return
    for (const job of jobs) this.inFlows.add(job.options.id)
    await this.call('getDependents', [this.queue, jobs[0].options.id])
    await this.call('getDependencies', [this.queue, jobs[2].options.id])
  }

  async fetch() {
    const batches = ['standard', 'short', 'exclusive', 'key_strict_fifo'].includes(this.policy)
    const options = {
      includeMetadata: this.pick(true, false),
      ...this.oneIn(8, this.pick({ minPriority: 1 }, { maxPriority: 0 })),
      ...this.oneIn(10, { ignoreStartAfter: true }),
      ...this.oneIn(10, { ignoreGroups: ['x'] }),
      ...this.pick(
        {},
        { batchSize: batches ? 3 : 1 },
        { groupConcurrency: this.pick(1, { default: 1, tiers: { gold: 2 } }) }
      )
    }
    const byNumber = (jobs) => jobs.toSorted((a, b) => a.data.n - b.data.n)
    const jobs = await this.call('fetch', [this.queue, options], (found) => describeJobs(byNumber(found)))
    this.attempts.push(...byNumber(jobs ?? []).map(({ id, retryCount }) => ({ id, retryCount })))
  }

  async whilePaused() {
    await this.call('pauseQueue', [this.queue])
    await this[this.pick('send', 'settle', 'revive')]()
    await this.fetch()
    await this.call('resumeQueue', [this.queue])
  }

  async settle() {
    const attempt = this.recent(this.attempts) ?? { id: this.ids[0], retryCount: 0 }
    const target = this.pick(attempt, attempt.id, attempt.id, this.recent(this.ids))
    const output = this.pick(null, { note: 'x' }, [1], 'text')
    const [method, ...rest] = this.pick(
      ['complete', output],
      ['complete', output, { includeQueued: typeof target === 'string' }],
      ['fail', output],
      ['fail', output],
      ['fail', output],
      this.pick(['touch'], ['deleteJob']),
      ['cancel']
    )
    await this.call(method, [this.queue, target, ...rest], describeResponse)
    if (method === 'complete') await this.boss.resolveFlow()
  }

  async revive() {
    const finished = (await this.boss.findJobs(this.queue)).filter((job) => ['failed', 'cancelled'].includes(job.state))
    const id = this.recent(finished)?.id ?? this.ids[0]
    // pg-boss can run a job twice, by a retry and by a redrive of its dead letter. The adapter allows only the first.
    const copy = (await this.boss.findJobs(this.dead, { queued: true })).find((job) => job.sourceId === id)
    const method = this.pick(copy ? 'retry' : 'resume', 'resume')
    const response = await this.call(method, [this.queue, id], describeResponse)
    if (method === 'retry' && response?.affected) await this.boss.deleteJob(this.dead, copy.id)
  }

  async edit() {
    const method = this.pick('update', 'upsert')
    const byKey = { singletonKey: this.pick(...KEYS), match: this.pick('newest', 'oldest', 'all') }
    const options = {
      ...(method === 'upsert' && this.policy === 'key_strict_fifo'
        ? byKey
        : this.pick({ id: this.recent(this.ids) }, byKey)),
      ...this.oneIn(3, { priority: this.pick(0, 3) }),
      ...this.oneIn(3, { startAfter: this.pick(0, 3600) }),
      ...this.oneIn(4, { retryLimit: 3, expireInSeconds: 55 }),
      ...this.oneIn(5, { group: { id: 'y', tier: 'gold' } })
    }
    // Editing several jobs keeps their data, so that `n` stays distinct.
    if (method === 'upsert' && options.match === 'all') options.match = 'newest'
    const data = options.match === 'all' ? undefined : { n: ++this.count }
    await this.call(method, [this.queue, data, options], (result) => ({ ...result, jobs: result.jobs.length }))
  }

  async redrive() {
    // A redriven job keeps its place in a flow, which it loses in pg-boss.
    for (const job of await this.boss.findJobs(this.dead))
      if (this.inFlows.has(job.sourceId)) await this.boss.deleteJob(this.dead, job.id)
    const filter = this.oneIn(3, { data: { color: 'red' } })
    await this.call('previewRedrive', [this.dead, filter])
    await this.call('redrive', [this.dead, { ...filter, limit: 1 }])
  }

  async read() {
    const filter = this.pick(
      { key: 'a' },
      { queued: true },
      { data: { color: 'blue' }, limit: 3 },
      { id: this.recent(this.ids) }
    )
    await this.call('findJobs', [this.queue, filter], describeJobs)
    if (this.policy === 'key_strict_fifo') await this.call('getBlockedKeys', [this.queue])
  }
}

function describeResponse({ jobs, requested, affected }) {
  return { jobs, requested, affected }
}

/** Sorts the fields, so that aliases are assigned alike. */
function describeJobs(jobs) {
  return jobs.map((job) =>
    Object.fromEntries(
      Object.keys(job)
        .sort()
        .map((field) => [field, describeField(job, field)])
    )
  )
}

/** Reduces times to what both runs must agree on, and hides the differences that the compatibility page lists. */
function describeField(job, field) {
  const value = job[field]
  if (field === 'heartbeatOn' && job.state !== 'active') return null
  if (field === 'policy') return value ?? 'standard'
  if (field === 'output' && value?.reason === 'redrive_conflict') return value.reason
  if (value instanceof Date) return value > Date.now() + 1800_000 ? 'later' : 'by now'
  return value
}
