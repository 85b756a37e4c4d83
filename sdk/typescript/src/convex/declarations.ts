/** Types for the modules that the bundler supplies, for editors and `tsc`. The code runs without them. */

import { existsSync } from 'node:fs'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'

import { FOLDER } from './project.js'

const HEADER = '// Written by `millpond dev`. Delete this folder to have it written again.\n'
const FILES = {
  'api.d.ts': `/// <reference path="./notusbase.d.ts" />
export const api: any
export const internal: any
`,
  'server.d.ts': `/// <reference path="./notusbase.d.ts" />
import type { Sql } from 'millpond/workpool'

export {
  actionGeneric as action,
  internalActionGeneric as internalAction,
  internalMutationGeneric as internalMutation,
  internalQueryGeneric as internalQuery,
  mutationGeneric as mutation,
  queryGeneric as query
} from 'convex/server'

declare module 'convex/server' {
  interface GenericQueryCtx<DataModel> {
    sql: Sql
  }
  interface GenericMutationCtx<DataModel> {
    sql: Sql
  }
}
`,
  'notusbase.d.ts': `declare module 'notusbase-modules/queue' {
  export * from 'millpond/notusbase'
}
declare module 'notusbase-modules/queue/schema' {
  export const queueTables: {}
}
`
}

/** Creates `convex/_generated`, unless the project has one. */
export async function writeDeclarations(directory: string): Promise<void> {
  const folder = join(directory, FOLDER, '_generated')
  if (existsSync(folder)) return
  await mkdir(folder)
  for (const [name, content] of Object.entries(FILES)) await writeFile(join(folder, name), HEADER + content)
}
