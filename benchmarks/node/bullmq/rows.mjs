// The rows of the comparison. `width` is the number of callers or worker slots, over all queues and clients.

const sent = (store, label, shape) => ({ name: `${store}: ${label}, sent`, store, queues: 1, clients: 1, ...shape })
const worked = (store, label, shape) => ({ ...sent(store, label, shape), name: `${store}: ${label}, worked`, works: true })
const both = (...row) => [sent(...row), worked(...row)]

export const ROWS = [
  ...both('SQLite', 'one at a time', { width: 1 }),
  ...both('SQLite', 'ten at a time', { width: 10 }),
  ...both('SQLite', '64 at a time', { width: 64 }),
  ...both('SQLite', '64 over 32 queues', { width: 64, queues: 32 }),
  sent('SQLite', 'random deduplication keys', { width: 64, keyed: true }),
  worked('SQLite', 'one progress call per job', { width: 64, progress: true }),
  sent('SQLite', 'bulk of 1,000', { width: 1, bulk: 1000 }),
  sent('SQLite', '64 separate clients', { width: 64, clients: 64 }),
  ...both('PostgreSQL', 'one at a time', { width: 1 }),
  ...both('PostgreSQL', '64 at a time', { width: 64 })
]
