// One release of a TypeScript application, as a `worker` or a `sender`. README.md describes the protocol.

import { createInterface } from 'node:readline'

import { Millpond } from '../../../sdk/typescript/dist/index.js'

const release = JSON.parse(process.env.RELEASE)
const app = new Millpond({ url: process.env.SERVER_URL, requestTimeoutMs: 120_000 })

const validate = (value) =>
  release.currencies.includes(value.currency) ? { value } : { issues: [{ path: ['currency'], message: 'is unknown' }] }
const camelCase = ([name, value]) => [name.replace(/_(.)/g, (_, letter) => letter.toUpperCase()), value]

const options = {
  schema: { '~standard': { version: 1, vendor: 'test', validate } },
  schedule: release.schedule && { expression: release.schedule, input: { currency: 'eur', amount: 1 } },
  ...Object.fromEntries(Object.entries({ ...release.jobOptions, ...release.queueOptions }).map(camelCase))
}

function charge({ amount }) {
  if (amount === 0) throw new Error('declined')
  return release.name
}

const tasks = new Map(release.queues.map((queue) => [queue, app.task(queue, options, charge)]))
if (process.argv[2] === 'worker') {
  await app.work()
} else {
  for await (const line of createInterface(process.stdin)) {
    const [queue, input] = JSON.parse(line)
    if (!tasks.has(queue)) tasks.set(queue, app.task(queue))
    console.log((await tasks.get(queue).enqueue(input)).id)
  }
}
