// The names that an implementation exports, and its errors for invalid calls.

const ID = '00000000-0000-4000-8000-000000000001'
const handler = async () => {}

export function describeExports(library) {
  const constants = ['states', 'policies', 'events', 'scheduleKinds', 'scheduleMissedPolicies', 'schedulePrecisions']
  return {
    exports: Object.keys(library).sort(),
    methods: Object.getOwnPropertyNames(library.PgBoss.prototype).sort(),
    constants: [...constants, 'previewScheduleMaxCount'].map((name) => library[name])
  }
}

const INVALID_CONFIGS = [
  ...['a'.repeat(51), 'has-hyphen', '1digit', 'a.b', '"a$b"', '""', 7].map((schema) => ({ schema })),
  ...['supervise', 'maintenance', 'monitor', 'queueCache', 'reindex'].flatMap((pass) =>
    [0, 86_401].map((value) => ({ [`${pass}IntervalSeconds`]: value }))
  ),
  ...['clockMonitor', 'cronMonitor', 'cronWorker', 'bam', 'flow'].map((pass) => ({ [`${pass}IntervalSeconds`]: 0 })),
  ...[0, 366].flatMap((days) => [{ queueStatRetentionDays: days }, { warningRetentionDays: days }]),
  ...[{ backend: 'mysql' }, { warningQueueSize: 0 }, { instanceName: '' }, { reindex: 1 }, { openTelemetry: 1 }],
  ...['enabled', 'propagateContext', 'propagator', 'tracerProvider', 'meterProvider'].flatMap((option) =>
    [null, {}].map((value) => ({ openTelemetry: { [option]: value } }))
  )
]

const INVALID_SETTINGS = [
  ...[{ retryLimit: -1 }, { retryDelay: 1.5 }, { retryBackoff: 1 }, { retryDelayMax: 5 }, { heartbeatSeconds: 9 }],
  ...[{ retryBackoff: true, retryDelayMax: -1 }, { expireInSeconds: 0 }, { expireInSeconds: 1_209_601 }],
  ...[{ retentionSeconds: 0 }, { deleteAfterSeconds: -1 }]
]

const INVALID_WORK = [
  ...[{ batchSize: 0 }, { includeMetadata: 1 }, { localConcurrency: 0 }, { pollingIntervalSeconds: 0.1 }],
  ...[{ notifyPollingIntervalSeconds: 1 }, { burstWhenReadyExceeds: 0 }, { burstWhenBatchFull: 1 }],
  ...[{ minPriority: 2, maxPriority: 1 }, { minPriority: 0.5 }, { heartbeatRefreshSeconds: 0 }],
  ...[{ groupConcurrency: 0 }, { groupConcurrency: { default: 1, tiers: { gold: 0 } } }, { groupConcurrency: 'x' }],
  ...[{ localGroupConcurrency: 2 }, { localGroupConcurrency: 1, groupConcurrency: 1 }],
  ...[{ transactional: true, perJobResults: true }, { transactionTimeoutSeconds: 5 }],
  { transactional: true, transactionTimeoutSeconds: 2_147_484 }
]

const INVALID_RULES = [
  ...['', '61 * * * *', 'FREQ=DAILY;COUNT=2', 'FREQ=DAILY;BYHOUR=25', 'FREQ=DAILY;HOUR=1', 'FREQ=DAILY;FREQ=DAILY'],
  ...['FREQ=DAILY;BYHOUR=', 'SUMMARY:x\nRRULE:FREQ=DAILY', 'BEGIN:VEVENT\nRRULE:FREQ=DAILY', 'DTSTART:20300101T000000'],
  ...['RRULE:FREQ=DAILY\nEXDATE:20300101', 'DTSTART:20200101T000000\nRRULE:FREQ=DAILY;COUNT=1']
]

const INVALID_SCHEDULES = [
  ...[{ tz: 'Mars/Base' }, { missed: 'all' }, { key: 'a b' }, { precision: 'hour' }],
  { precision: 'second', singletonSeconds: 5, singletonNextSlot: true }
]

const step = (ref, ...dependsOn) => ({ ref, name: 'q', dependsOn })

const INVALID_CALLS = [
  ...INVALID_SETTINGS.flatMap((options) => [
    ['createQueue', 'new', options],
    ['send', 'q', {}, options]
  ]),
  ...INVALID_WORK.map((options) => ['work', 'q', options, handler]),
  ...INVALID_RULES.map((rule) => ['schedule', 'q', rule]),
  ...INVALID_SCHEDULES.map((options) => ['schedule', 'q', '0 0 * * *', {}, options]),
  ...[{ policy: 'x' }, { deadLetter: 'new' }, { deadLetter: 'missing' }, { notify: 1 }].map((options) => [
    'createQueue',
    'new',
    options
  ]),
  ...[{}, { policy: 'short' }, { partition: true }].map((options) => ['updateQueue', 'q', options]),
  ...[{ priority: 0.5 }, { group: {} }, { group: { id: 'x', tier: '' } }, { deadLetter: 'missing' }].map((options) => [
    'send',
    'q',
    {},
    options
  ]),
  ...[{}, { id: ID, singletonKey: 'k' }, { id: ID, match: 'all' }, { singletonKey: 'k', match: 'x' }].map((options) => [
    'update',
    'q',
    {},
    options
  ]),
  ...[
    [step('a')],
    [step('a'), step('b')],
    [step('a'), step('a')],
    [step('a'), step('b', 'c')],
    [step('a', 'a'), step('b')],
    [step('a', 'c'), step('b', 'a'), step('c', 'b')]
  ].map((jobs) => ['flow', jobs]),
  ['flow', [step('a'), { ...step('b', 'a'), name: 'missing' }]],
  ...[{ limit: 0 }, { ids: [] }, { data: [] }, { createdBefore: 'x' }].map((options) => ['redrive', 'q', options]),
  ...[{ limit: 100_001 }, { after: '' }, { after: ID }].map((options) => ['findJobs', 'q', options]),
  ...['send', 'fetch', 'findJobs', 'getQueueStats', 'deleteQueuedJobs', 'redrive'].map((method) => [method, 'missing']),
  ...['send', 'fetch', 'createQueue', 'publish', 'offWork'].map((method) => [method, '']),
  ...['complete', 'fail', 'touch', 'cancel', 'resume', 'retry', 'deleteJob'].map((method) => [method, 'q', []]),
  ['complete', 'q', [ID, { id: ID, retryCount: 0 }]],
  ...['createQueue', 'pauseQueue', 'resumeQueue', 'drain'].map((method) => [method, 'a b']),
  ...['pauseQueue', 'resumeQueue'].map((method) => [method, 'missing']),
  ...[0, '1'].map((timeoutSeconds) => ['drain', { timeoutSeconds }]),
  ['drain', undefined, { timeoutSeconds: -1 }],
  ...[{ limit: 0 }, { after: { name: 'q' } }].map((options) => ['getSubscriptions', 'e', options]),
  ...[{ limit: 0 }, { after: '' }, { after: 'x' }, { after: ID }, { type: '' }].map((options) => [
    'getWarnings',
    options
  ]),
  ['schedule', 'missing', '0 0 * * *'],
  ['send', 'fifo', {}],
  ['insert', 'fifo', [{}]],
  ['upsert', 'fifo', {}, { id: ID }],
  ['insert', 'q', [{ id: ID }, { id: ID }]],
  ['insert', 'missing', []],
  ['getBlockedKeys', 'q'],
  ['getDependents', 'q', ID, { after: 'x' }],
  ['getQueueStats', 'q', { percentiles: [0] }],
  ['previewSchedule', '* * * * *', { count: 0 }],
  ['start', { attempts: 0 }]
]

export async function describeErrors({ PgBoss }, options) {
  const errors = []
  const record = async (call, run) => {
    const error = await Promise.resolve()
      .then(run)
      .then(
        () => undefined,
        (thrown) => thrown
      )
    errors.push({ call, assertion: error?.name === 'AssertionError', message: error?.message })
  }
  for (const config of INVALID_CONFIGS) await record(config, () => new PgBoss(config))
  const boss = await new PgBoss(options).start()
  await boss.createQueue('q')
  await boss.createQueue('fifo', { policy: 'key_strict_fifo' })
  for (const [method, ...args] of INVALID_CALLS) await record([method, ...args], () => boss[method](...args))
  await boss.stop()
  return JSON.parse(JSON.stringify(errors))
}
