import { defineSchema } from 'convex/server'
import { queueTables } from 'notusbase-modules/queue/schema'

export default defineSchema({ ...queueTables })
