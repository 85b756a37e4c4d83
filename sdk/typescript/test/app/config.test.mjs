import assert from 'node:assert/strict'
import { join } from 'node:path'
import { describe, test } from 'node:test'

import { loadProject } from '../../dist/app/config/index.js'
import { writeProject } from '../support/project.mjs'

const BASE = { name: 'app', main: 'src/index.ts' }
const consumers = (...list) => ({ ...BASE, queues: { consumers: list } })
const producers = (...list) => ({ ...BASE, queues: { producers: list } })

/** Loads a project with one file. Paths in the result and in errors are relative to its directory. */
async function load(name, content, others = {}) {
  const directory = writeProject({ [name]: content, ...others })
  const relative = (text) => text.replaceAll(`${directory}/`, '')
  const project = await loadProject(directory).catch((error) => {
    throw Object.assign(error, { message: relative(error.message) })
  })
  const { vars, producers, consumers, warnings } = project
  return JSON.parse(
    relative(JSON.stringify({ name: project.name, main: project.main, vars, producers, consumers, warnings }))
  )
}

describe('config files', () => {
  const expected = {
    ...BASE,
    vars: { GREETING: 'Grüße' },
    producers: [{ binding: 'JOBS', queue: 'jobs', delay: '7s' }],
    consumers: [
      {
        queue: 'jobs',
        max_batch_size: 100,
        max_batch_timeout: '0.5s',
        max_retries: 10,
        max_concurrency: 250,
        dead_letter_queue: 'jobs-dead',
        retry_delay: '0s'
      }
    ],
    warnings: []
  }
  const jsonc = `// A comment
    { "$schema": "x", "name": "app", "main": "src/index.ts", /* another */ "vars": { "GREETING": "Grüße", },
      "queues": {
        "producers": [{ "binding": "JOBS", "queue": "jobs", "delivery_delay": 7 },],
        "consumers": [{ "queue": "jobs", "type": "worker", "max_batch_size": 100, "max_batch_timeout": 0.5,
          "max_retries": 10, "max_concurrency": 250, "dead_letter_queue": "jobs-dead", "retry_delay": 0 }] } }\n`
  const samples = {
    'runlot.json': `{ "name": "app", "main": "src\\\\index.ts", "database": true, "vars": { "GREETING": "Grüße" },
      "queues": {
        "producers": [{ "binding": "JOBS", "queue": "jobs", "deliveryDelay": 7 }],
        "consumers": [{ "queue": "jobs", "maxBatchSize": 100, "maxBatchTimeout": 0.5, "maxRetries": 10,
          "maxConcurrency": 250, "deadLetterQueue": "jobs-dead", "retryDelay": 0 }] } }\n`,
    'wrangler.jsonc': jsonc,
    'wrangler.json': jsonc,
    'wrangler.toml': `name = "app" # A comment
      main = "./src/index.ts"
      vars.GREETING = "Grüße"
      queues.producers = [{ binding = "JOBS", queue = "jobs", delivery_delay = 7 },]
      [[queues.consumers]]
      queue = "jobs"
      max_batch_size = 100
      max_batch_timeout = 0.5
      max_retries = 10
      max_concurrency = 250
      dead_letter_queue = "jobs-dead"
      retry_delay = 0\n`
  }

  for (const [name, text] of Object.entries(samples)) {
    test(`${name} loads with a byte-order mark, CRLF or UTF-16`, async () => {
      const windows = `\ufeff${text.replaceAll('\n', '\r\n')}`
      const utf16 = () => Buffer.from(windows, 'utf16le')
      for (const content of [text, windows, utf16(), utf16().swap16()]) {
        assert.deepEqual(await load(name, content), expected)
      }
    })
  }

  test('runlot.json takes precedence, and what is not used is named', async () => {
    const project = await load('runlot.json', { ...BASE, crons: [], routes: {} }, { 'wrangler.toml': '?' })
    assert.deepEqual(project.warnings, [
      'wrangler.toml is not used, because runlot.json exists',
      'runlot.json: these keys are not used: crons, routes'
    ])
  })

  test('maxRetries 0 means the default unless there is a dead-letter queue', async () => {
    const project = await load(
      'runlot.json',
      consumers(
        { queue: 'a', maxRetries: 0, retentionSeconds: 60 },
        { queue: 'b', maxRetries: 0, deadLetterQueue: 'dead' }
      )
    )
    assert.deepEqual(project.consumers, [
      { queue: 'a', retention: '60s' },
      { queue: 'b', max_retries: 0, dead_letter_queue: 'dead' }
    ])
    assert.deepEqual(project.warnings, [
      'runlot.json: queues.consumers[0].maxRetries is 0 without a deadLetterQueue, which means the default of 3'
    ])
  })

  test('max_retries 0 is exact, 100 becomes 99, and a pull consumer is not deployed', async () => {
    const project = await load(
      'wrangler.json',
      consumers(
        { queue: 'pulled', type: 'http_pull', visibility_timeout_ms: 5000 },
        { queue: 'a', max_retries: 0, max_concurrency: null },
        { queue: 'b', max_retries: 100, visibility_timeout_ms: 5000 }
      )
    )
    assert.deepEqual(project.consumers, [
      { queue: 'a', max_retries: 0 },
      { queue: 'b', max_retries: 99 }
    ])
    assert.match(project.warnings[0], /consumers\[0\]\.type is "http_pull".*POST \/v1\/queues\/pulled:lease$/)
    assert.deepEqual(project.warnings.slice(1), [
      'wrangler.json: queues.consumers[2].visibility_timeout_ms is not used',
      'wrangler.json: queues.consumers[2].max_retries is 100; using the limit of 99'
    ])
  })

  test('a consumer of dead letters without its own dead-letter queue gets a warning', async () => {
    const { warnings } = await load('runlot.json', consumers({ queue: 'a', deadLetterQueue: 'b' }, { queue: 'b' }))
    assert.match(warnings.join('\n'), /^runlot.json: queues.consumers\[1\].deadLetterQueue is not set.*deleted.* b$/)
  })

  test('a directory without a config file is refused', async () => {
    await assert.rejects(loadProject(join(writeProject({}), 'missing')), /missing has none of runlot.json, /)
  })

  const jobs = { binding: 'JOBS', queue: 'jobs' }
  const refusals = {
    'runlot.json': [
      [{ name: 'app' }, ': main is missing'],
      [{ main: 'a.ts' }, ': name is missing'],
      [{ ...BASE, name: 'é'.repeat(128) }, ': name is "ééé'],
      [[], ': the content is an array, expected an object'],
      [{ ...BASE, queues: { consumer: [] } }, ': queues.consumer is an unknown key, expected one of producers, '],
      [{ ...BASE, queues: { producers: jobs } }, ': queues.producers is an object, expected an array'],
      [{ ...BASE, vars: { A: 'x'.repeat(65_529) } }, ': vars is 65537 bytes of JSON, limit 65536'],
      [{ ...producers(jobs), vars: { JOBS: 1 } }, ': queues.producers[0].binding is "JOBS", expected a name that'],
      [producers(jobs, jobs), ': queues.producers[1].binding is "JOBS", expected a unique binding'],
      [producers(...Array(101).fill(jobs)), ': queues.producers has 101 entries, limit 100'],
      [producers({ ...jobs, queue: 'Jobs' }), ': queues.producers[0].queue is "Jobs", expected a queue name'],
      [producers({ ...jobs, deliveryDelay: 86_401 }), ': queues.producers[0].deliveryDelay is 86401, expected'],
      [consumers('jobs'), ': queues.consumers[0] is "jobs", expected an object'],
      [consumers({ queue: 'a' }, { queue: 'a' }), ': queues.consumers[1].queue is "a", expected one consumer'],
      [consumers({ queue: 'a', max_retries: 1 }), ': queues.consumers[0].max_retries is an unknown key'],
      [
        consumers({ queue: 'a', maxRetries: 11 }),
        ': queues.consumers[0].maxRetries is 11, expected an integer from 0 to 10'
      ],
      [consumers({ queue: 'a', maxBatchSize: '5' }), ': queues.consumers[0].maxBatchSize is "5", expected'],
      [consumers({ queue: 'a', maxBatchSize: 1.5 }), ': queues.consumers[0].maxBatchSize is 1.5, expected'],
      [consumers({ queue: 'a', maxBatchTimeout: 61 }), ': queues.consumers[0].maxBatchTimeout is 61, expected'],
      [consumers({ queue: 'a', retentionSeconds: 59 }), ': queues.consumers[0].retentionSeconds is 59, expected'],
      [
        consumers({ queue: 'a', deadLetterQueue: 'a' }),
        ': queues.consumers[0].deadLetterQueue is "a", expected a queue that does not lead back to a: a → a'
      ],
      [
        consumers(...['ab', 'bc', 'cb'].map(([queue, deadLetterQueue]) => ({ queue, deadLetterQueue }))),
        ': queues.consumers[1].deadLetterQueue is "c", expected a queue that does not lead back to b: b → c → b'
      ],
      ['{\r\n"name": "a",\r\n"name": "b"}', ':3:1: duplicate key "name"'],
      ['{\n  // no\n}', ':2:3: invalid JSON: comments are not allowed'],
      ['{"name": "a",\n}', ':2:1: invalid JSON: trailing commas are not allowed'],
      ['{\n“name”: "a"}', ':2:1: invalid JSON: invalid symbol at "“" (U+201C)'],
      [Buffer.from('{\n"name": "café"}', 'latin1'), ':2:13: invalid UTF-8; save the file as UTF-8'],
      ['', ':1:1: invalid JSON: value expected']
    ],
    'wrangler.jsonc': [
      ['{\n"name": "a"\n"main": "b"}', ':3:1: invalid JSON: comma expected'],
      [consumers({ queue: 'a', max_retries: 101 }), ': queues.consumers[0].max_retries is 101, expected'],
      [consumers({ queue: 'a', type: 'push' }), ': queues.consumers[0].type is "push", expected "worker" or'],
      [consumers({ queue: 'a', deadLetterQueue: 'b' }), ': queues.consumers[0].deadLetterQueue is an unknown key']
    ],
    'wrangler.toml': [
      ['name = "a"\r\nname = "b"', ':2:1: Invalid TOML document'],
      ['name =\u00a0"a"', ':1:7: Invalid TOML document: invalid value at "\u00a0" (U+00A0)'],
      ['name = "a"\nmain = "b"\nvars.A = inf', ': vars has A = Infinity, expected a finite number'],
      ['name = "a"\nmain = "b"\n[queues.consumers]\nqueue = "a"', ': queues.consumers is an object, expected an']
    ]
  }
  for (const [name, cases] of Object.entries(refusals)) {
    test(`an error in ${name} names the key or the line`, async () => {
      for (const [content, start] of cases) {
        await assert.rejects(load(name, content), (error) => {
          assert.equal(error.message.slice(0, name.length + start.length), name + start)
          return error.name === 'UsageError'
        })
      }
    })
  }
})
