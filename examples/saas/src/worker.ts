// Works the tasks, for a web process that runs with `--web`.

import { createTables, db } from './db.ts'
import { app } from './tasks.ts'

await createTables()
await app.work()
console.log('working')

// Running handlers need the pool, so it closes last.
await new Promise((resolve) => process.on('SIGTERM', resolve).on('SIGINT', resolve))
await app.close()
await db.$client.end()
