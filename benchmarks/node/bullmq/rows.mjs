// The rows of the comparison. `width` is the number of callers or worker slots, over all queues and clients.

const sent = (store, label, shape) => ({ name: `${store}: ${label}, sent`, store, load: 'send', queues: 1, clients: 1, ...shape })
const worked = (store, label, shape) => ({ ...sent(store, label, shape), name: `${store}: ${label}, worked`, load: 'work' })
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
  { ...sent('SQLite', '', { width: 10, load: 'sustain', seconds: 60 }), name: 'SQLite: sent and worked at once for a minute' },
  ...both('PostgreSQL', 'one at a time', { width: 1 }),
  ...both('PostgreSQL', '64 at a time', { width: 64 })
]
