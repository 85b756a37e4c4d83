// Workers of every native kind on a session of their own, with their events and errors recorded.

import { connect } from '../../dist/http/connection.js'
import { JobQueue } from '../../dist/queues/job-queue.js'
import { taskKind } from '../../dist/tasks/kind.js'
import { Session } from '../../dist/worker/session.js'
import { Worker } from '../../dist/worker/worker.js'

/** `events` gets `[name, output or error]` for each event. The workers stop with the test `t`. */
export async function observe(t, url, queue) {
  const session = new Session(await connect({ url }))
  t.after(async () => {
    await Promise.all([...session.workers].map((worker) => worker.stop({ timeoutMs: 0 })))
    await session.connection.close()
  })
  const [events, errors] = [[], []]
  for (const name of ['completed', 'retried', 'failed'])
    session.listeners.of(name).add(({ output, error }) => events.push([name, error ?? output]))
  const onError = (error) => errors.push(error)
  const own = new JobQueue(session, queue.name)
  const workers = {
    work: (handler, options) => own.work(handler, { onError, ...options }),
    workBatches: (handler, options) => own.workBatches(handler, { onError, ...options }),
    workTask: (handler, options, task = { logFailures: false }) =>
      Worker.start(session, queue.name, taskKind(session, handler, task), { onError, ...options, batchSize: 1 })
  }
  return { session, queue, events, errors, ...workers }
}
