// Jobs through Millpond's TypeScript SDK: see ../node/measure.mjs. TARGET is the URL of the server.
import { Millpond } from '../../../sdk/typescript/dist/index.js'
import { Lease } from '../../../sdk/typescript/dist/worker/lease.js'
import { BATCH, beCalled, call, payload, scenario, target } from '../node/measure.mjs'

const queue = (await Millpond.connect({ url: target })).jobQueue(scenario)
await queue.ensure()

const send = (stamp, count) =>
  count === 1
    ? queue.send(payload(stamp))
    : queue.sendAll(Array.from({ length: count }, () => ({ data: payload(stamp) })))

function work(concurrency, handler, completed) {
  // A job counts when its completion is stored, which the public API does not report.
  const { settle } = Lease.prototype
  Lease.prototype.settle = async function (settlement) {
    await settle.call(this, settlement)
    if (this.state.name === 'stored') completed(this.job.data)
  }
  const handle = ({ data }) => void handler(data)
  if (scenario !== 'batches') return queue.work(handle, { concurrency })
  const options = { batchSize: BATCH, concurrency: Math.ceil(concurrency / BATCH) }
  return queue.workBatches((jobs) => jobs.forEach(handle), options)
}

await (scenario === 'sends' ? call({ send }) : beCalled({ send, work }))
