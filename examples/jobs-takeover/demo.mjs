// Runs three instances of app.mjs and kills the one that runs the server while the others send and work.

import { fork } from 'node:child_process'
import { once } from 'node:events'

const INVOICES = 120

const store = process.argv[2]
if (!store) {
  console.error('usage: node demo.mjs postgres://USER@HOST/DATABASE | DATA_DIRECTORY')
  process.exit(2)
}

const worked = new Set()
let deliveries = 0
let onProgress = () => {}

async function startInstance() {
  const instance = fork(new URL('app.mjs', import.meta.url), { env: { ...process.env, STORE: store } })
  instance.on('exit', (code) => code && process.exit(code))
  await new Promise((resolve) => {
    instance.on('message', (message) => {
      if (message.ready) return resolve()
      deliveries += 1
      worked.add(message.worked)
      onProgress()
    })
  })
  return instance
}

function untilWorked(count) {
  return new Promise((resolve) => {
    onProgress = () => worked.size >= count && resolve()
    onProgress()
  })
}

// The first instance starts the server; the others find it.
const owner = await startInstance()
const others = await Promise.all([startInstance(), startInstance()])

const invoices = Array.from({ length: INVOICES }, (_, index) => index)
others.forEach((instance, half) =>
  instance.send({ invoices: invoices.filter((number) => number % 2 === half) })
)

await untilWorked(INVOICES / 3)
owner.kill('SIGKILL')
console.log(`killed the process that runs the server after ${worked.size} invoices`)

await untilWorked(INVOICES)
console.log(`worked all ${worked.size} invoices in ${deliveries} deliveries`)

for (const instance of others) instance.disconnect()
await Promise.all(others.map((instance) => once(instance, 'exit')))
