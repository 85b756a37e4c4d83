// The step option discardFailedChunks.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { collect, useClient } from '../support/client.mjs'
import { eventually } from '../support/wait.mjs'

const fixture = useClient()
const DISCARDS = { discardFailedChunks: true }
const LARGE = 'x'.repeat(60_000)

async function start(t, handler, faults) {
  const queue = await fixture.newQueue({ retryLimit: 0 })
  const { proxy, proxied } = await fixture.throughProxy(t, queue)
  Object.assign(proxy, faults)
  const handle = fixture.millpond.task(queue.name).job((await queue.send(null)).id)
  const errors = []
  await proxied.work((_, context) => handler(context), { onError: ({ message }) => errors.push(message) })
  return { handle, errors }
}

/** Returns what a viewer shows at the end: the data of each chunk, and the reason of each gap. */
async function shown(handle) {
  let chunks = []
  for (const event of await collect(handle.events())) {
    if (event.type === 'chunk' || event.type === 'gap') chunks.push(event)
    if (event.type === 'discard') chunks = chunks.filter(({ source }) => !event.all && !event.sources.includes(source))
  }
  return chunks.map(({ data, reason }) => data ?? reason)
}

function failAfter(emit, ...chunks) {
  chunks.forEach(emit)
  throw new Error('overloaded')
}

function withFallback(options, chunks = ['half \ud83d']) {
  return async ({ emit, step }) => {
    emit('question')
    await step('primary', () => failAfter(emit, ...chunks), options).catch(() => step('backup', () => emit('answer')))
  }
}

for (const [name, options, text] of [
  ['stay by default', {}, ['question', 'half ', '\ufffd', 'answer']],
  ['are discarded', DISCARDS, ['question', 'answer']],
  ['are discarded after each try', { ...DISCARDS, retries: 1, retryDelayMs: 0 }, ['question', 'answer']]
]) {
  test(`the chunks of a failed step ${name}, also in task.run`, async (t) => {
    const handler = withFallback(options)
    const { handle, errors } = await start(t, handler)
    const emitted = []
    await fixture.millpond.task(`local-${handle.id}`, (_, job) => handler(job)).run(null, { emitted })
    assert.deepEqual([await shown(handle), emitted, errors], [text, text, []])
  })
}

test('they are discarded if the failure ends the job', async (t) => {
  const { handle } = await start(t, ({ emit, step }) => step('write', () => failAfter(emit, 'half'), DISCARDS))
  assert.deepEqual(await shown(handle), [])
})

test('they are discarded while the handler goes on without another step', async (t) => {
  const seen = []
  const { handle } = await start(t, async ({ emit, step }) => {
    const write = async () => {
      emit('half')
      await eventually('the viewer has the chunk', () => seen.includes('chunk'))
      failAfter(emit)
    }
    await step('write', write, DISCARDS).catch(() => {})
    await eventually('the viewer has the discard', () => seen.includes('discard'))
  })
  for await (const { type } of handle.events()) seen.push(type)
  assert.equal((await handle.get()).state, 'completed')
})

test('they are discarded from a full stream', async (t) => {
  const { handle } = await start(t, withFallback(DISCARDS, Array(150).fill(LARGE)))
  assert.equal((await shown(handle)).includes(LARGE), false)
})

test('a discard outlasts a refused report', async (t) => {
  const refuse = ({ body }) => body.includes(LARGE) && 413
  const handler = ({ emit, step }) =>
    step('primary', () => failAfter(emit, LARGE), DISCARDS).catch(() => step('backup', () => emit('answer')))
  const { handle } = await start(t, handler, { refuse })
  assert.deepEqual(await shown(handle), ['answer'])
})

for (const chunks of [['half'], []]) {
  test(`a server without discards keeps ${chunks.length} chunks, with a warning`, async (t) => {
    const handler = async (job) => {
      await job.step('first', () => job.emit('first'))
      await job.step('primary', () => failAfter(job.emit, ...chunks), DISCARDS).catch(() => {})
      await job.step('backup', () => job.emit('answer'))
    }
    const { handle, errors } = await start(t, handler, { lacks: 'discard' })
    assert.deepEqual(await shown(handle), ['first', ...chunks, 'answer'])
    assert.equal(errors.length, 1)
    assert.match(errors[0], /does not support discardFailedChunks/)
  })
}
