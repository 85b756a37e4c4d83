// Compiles only if a transaction of Prisma 8 is a `Db`, and its root client is not.

import { defineContract, postgres15, postgresDriver } from '@prisma/orm-postgres/contract-builder'
import prisma from '@prisma/orm-postgres/runtime'

import type { JobQueue } from '../../../dist/index.js'

declare const queue: JobQueue<number>
const contract = defineContract({ models: {}, requiredCapabilities: [...postgres15, ...postgresDriver] })
const root = prisma({ contract, url: '' })

await root.transaction((db) => queue.send(1, { db }))
// @ts-expect-error The root client is not a transaction.
await queue.send(1, { db: root })
