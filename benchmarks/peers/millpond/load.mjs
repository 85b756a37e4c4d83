// Jobs through Millpond's TypeScript SDK: see ../node/measure.mjs. TARGET is the URL of the server.
import { Millpond } from '../../../sdk/typescript/dist/index.js'
import { BATCH, beCalled, call, payload, scenario, target } from '../node/measure.mjs'

const queue = (await Millpond.connect({ url: target })).jobQueue(scenario)
await queue.ensure()

const send = (stamp, count) =>
  count === 1
    ? queue.send(payload(stamp))
    : queue.sendAll(Array.from({ length: count }, () => ({ data: payload(stamp) })))

// A worker does not report its completions, so a job counts when its handler runs.
function work(concurrency, handler, completed) {
  const handle = ({ data }) => {
    handler(data)
    completed(data)
  }
  if (scenario !== 'batches') return queue.work(handle, { concurrency })
  const options = { batchSize: BATCH, concurrency: Math.ceil(concurrency / BATCH) }
  return queue.workBatches((jobs) => jobs.forEach(handle), options)
}

await (scenario === 'sends' ? call({ send }) : beCalled({ send, work }))
