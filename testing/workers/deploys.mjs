// What every kind of task must do when senders, operators and the workers of several releases share its queue.

import assert from 'node:assert/strict'
import { isDeepStrictEqual } from 'node:util'

const EUROS = { currency: 'eur', amount: 1 }
const DOLLARS = { currency: 'usd', amount: 1 }
const DECLINED = { currency: 'eur', amount: 0 }
const NO_ROUTE = { status: 404, code: 'not_found', effect: 'none' }

const OLD = {
  name: 'old',
  jobOptions: { retry_limit: 5, priority: 2 },
  queueOptions: { concurrency_max: 4 },
  schedule: '0 3 29 2 *'
}
const NEW = { name: 'new', currencies: ['eur', 'usd'], jobOptions: { retry_limit: 0 }, schedule: '0 4 29 2 *' }

function permutations(items) {
  if (items.length === 0) return [[]]
  return items.flatMap((first, index) => permutations(items.toSpliced(index, 1)).map((rest) => [first, ...rest]))
}

/** An absent field is null. */
function assertFields(subject, found, expected) {
  const fields = Object.fromEntries(Object.keys(expected).map((name) => [name, found[name] ?? null]))
  assert.deepEqual({ subject, ...fields }, { subject, ...expected })
}

async function assertQueue(fleet, queue, expected) {
  const { spec, declaration } = await fleet.request('GET', `/jobQueues/${queue}`)
  assertFields(queue, { ...spec, overrides: declaration?.overrides }, expected)
}

async function assertEnds(fleet, path, expected) {
  const job = await fleet.ended(path)
  assertFields(path, { ...job, failures: job.attempts?.length ?? 0, error: job.output?.message }, expected)
}

const DECLINED_ONCE = { state: 'failed', error: 'declined', failures: 1, heartbeat: '30s' }

/** Only for a release that runs alone. While two run, the schedule can be that of either. */
function untilDeclared(fleet, release) {
  return fleet.until(`the queue and the schedule are those of the ${release.name} release`, async () => {
    const { spec } = await fleet.request('GET', '/jobQueues/q')
    const { schedules } = await fleet.request('GET', '/jobSchedules')
    const found = [spec.concurrency_max ?? undefined, ...schedules.map(({ expression }) => expression)]
    return isDeepStrictEqual(found, [release.queueOptions?.concurrency_max, release.schedule])
  })
}

async function assertNewReleaseRules(fleet) {
  await untilDeclared(fleet, NEW)
  await assertEnds(fleet, await fleet.send('q', DECLINED), { ...DECLINED_ONCE, priority: 0 })
}

/** Each order has its own queue, so that one start of a worker serves all 24. */
async function startInEveryOrder(fleet) {
  const orders = permutations(['byName', 'sender', 'operator', 'worker'])
  const release = {
    queues: orders.map((order) => order.join('-')),
    jobOptions: { retry_limit: 0, priority: 7 },
    queueOptions: { fair: true, concurrency_max: 4 }
  }
  const senders = { byName: await fleet.startSenderByName(), sender: await fleet.startSender(release) }
  const settings = { concurrency_max: 9, warning_size: 50 }
  const jobs = []
  async function act(order, actors) {
    const queue = order.join('-')
    for (const actor of actors) {
      if (actor in senders) jobs.push(await senders[actor](queue, DECLINED))
      else if (actor === order[0]) await fleet.request('POST', `/jobQueues?queue_id=${queue}`, settings)
      else await fleet.request('PATCH', `/jobQueues/${queue}`, settings)
    }
  }

  for (const order of orders) await act(order, order.slice(0, order.indexOf('worker')))
  await fleet.startWorker(release)
  for (const order of orders) await act(order, order.slice(order.indexOf('worker') + 1))

  for (const job of jobs) await assertEnds(fleet, job, { ...DECLINED_ONCE, priority: 7 })
  for (const order of orders) {
    // An operator overrides only a declaration that is stored, and a sender stores one only by creating the queue.
    const isOverridden = order[0] === 'sender' || order.indexOf('worker') < order.indexOf('operator')
    await assertQueue(fleet, order.join('-'), { fair: true, warning_size: 50, concurrency_max: isOverridden ? 9 : 4 })
  }
}

export const DEPLOYS = {
  async 'a rolling deploy changes a schema, options and a schedule, also if an old worker restarts last'(fleet) {
    const old = await fleet.startWorker(OLD)
    await untilDeclared(fleet, OLD)
    const send = await fleet.startSender(NEW)
    const refused = await send('q', DOLLARS)
    await fleet.until('both logs say why the job waits', async () => {
      const { logs = [] } = await fleet.request('GET', refused)
      return /^a worker refused this input.*currency/s.test(logs[0]?.text) && old.stderr.includes('currency')
    })
    await assertEnds(fleet, await send('q', EUROS), { output: 'old', retry_limit: 0 })
    await assertQueue(fleet, 'q', OLD.queueOptions)

    await fleet.startWorker(NEW)
    await assertQueue(fleet, 'q', { concurrency_max: null })
    await fleet.stop(old)
    await assertEnds(fleet, refused, { output: 'new', failures: 0, retry_count: 0, priority: 0 })
    await assertNewReleaseRules(fleet)

    const restarted = await fleet.startWorker(OLD)
    await assertQueue(fleet, 'q', OLD.queueOptions)
    await fleet.stop(restarted)
    await assertNewReleaseRules(fleet)
  },

  async 'an override stays until the declaration of that setting changes, or it is reset'(fleet) {
    const release = { queueOptions: { concurrency_max: 4, retry_limit: 5 } }
    const overrides = { concurrency_max: 1, retry_limit: 0 }
    const first = await fleet.startWorker(release)
    await fleet.request('PATCH', '/jobQueues/q', overrides)
    await fleet.stop(first)

    const restarted = await fleet.startWorker(release)
    await assertQueue(fleet, 'q', overrides)
    await fleet.until('the worker warns', () => Object.keys(overrides).every((name) => restarted.stderr.includes(name)))
    await fleet.stop(restarted)

    await fleet.startWorker({ queueOptions: { concurrency_max: 6, retry_limit: 5 } })
    await assertQueue(fleet, 'q', { concurrency_max: 6, retry_limit: 0, overrides: ['retry_limit'] })
    await assertEnds(fleet, await fleet.send('q', DECLINED), DECLINED_ONCE)

    await fleet.request('PATCH', '/jobQueues/q', { reset: ['retry_limit'] })
    await assertQueue(fleet, 'q', { retry_limit: 5, overrides: [] })
  },

  'a declaration holds in every order of starting': startInEveryOrder,

  async 'a task works on a server without declarations, and is declared once that is upgraded'(fleet) {
    fleet.faults.add('refuse', 'declare', [NO_ROUTE], { lasts: true })
    const release = { jobOptions: { retry_limit: 0 }, queueOptions: { concurrency_max: 4 } }
    const send = await fleet.startSender({ ...release, queueOptions: { concurrency_max: 2 } })
    const declined = await send('q', DECLINED)
    await fleet.startWorker(release)
    await assertEnds(fleet, declined, DECLINED_ONCE)
    await assertQueue(fleet, 'q', { concurrency_max: 4, retry_backoff: true })

    fleet.faults.clear()
    // Only a request that the proxy has forwarded has `isPending`.
    const isAnswered = ({ verbs, isPending }) => verbs.includes('declare') && isPending === false
    await fleet.until('the worker declares', () => fleet.proxy.requests.some(isAnswered))
    await assertQueue(fleet, 'q', { concurrency_max: 4, overrides: [] })
    await assertEnds(fleet, await fleet.send('q', DECLINED), DECLINED_ONCE)
  }
}
