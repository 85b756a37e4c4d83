// Generates src/wire/generated.ts from the OpenAPI document. With --check, fails if it is out of date.

import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import openapiTS, { astToString, type OpenAPI3, type SchemaObject } from 'openapi-typescript'

/** The schemas that the SDK names. Those that they refer to are included too. */
const SCHEMAS = [
  'Job',
  'JobCommitInput',
  'JobCompleteInput',
  'JobFailInput',
  'JobFetchInput',
  'JobFindInput',
  'JobFlowInput',
  'JobQueue',
  'JobQueueInput',
  'JobQueueList',
  'JobQueueUpdateInput',
  'JobRedriveInput',
  'JobSchedule',
  'JobScheduleInput',
  'JobSendInput',
  'JobSignalSent',
  'JobStepsStored',
  'JobSuperviseInput',
  'JobUpdateInput',
  'JobsAffected',
  'JobsFetched',
  'JobsPurged',
  'JobsRedriven',
  'JobsSent',
  'JobsUpdated',
  'Problem',
  'SampleList',
  'WorkerWatchInput',
  'WorkerWatchResult'
]

const HEADER = `// JSON bodies of the HTTP job API. Generated from docs/openapi.json, which describes each field, by \`make generate\`.
// Do not edit. To add a schema, list it in sdk/typescript/wire-generator/generate.ts.

`
const OUTPUT = 'sdk/typescript/src/wire/generated.ts'
// This file runs from dist/.
const repository = new URL('../../../../', import.meta.url)

/** Returns the named schemas and all that they refer to, sorted by name. */
function withReferences(document: OpenAPI3, names: string[]): Record<string, SchemaObject> {
  const found = new Map<string, SchemaObject>()
  function add(name: string): void {
    if (found.has(name)) return
    const schema = document.components?.schemas?.[name]
    if (!schema) throw new Error(`docs/openapi.json has no schema ${name}`)
    found.set(name, schema)
    JSON.stringify(schema)
      .match(/(?<="#\/components\/schemas\/)\w+/g)
      ?.forEach(add)
  }
  names.forEach(add)
  return Object.fromEntries([...found].sort(([a], [b]) => (a < b ? -1 : 1)))
}

const document = JSON.parse(readFileSync(new URL('docs/openapi.json', repository), 'utf8')) as OpenAPI3
const types = await openapiTS(
  { openapi: document.openapi, info: document.info, components: { schemas: withReferences(document, SCHEMAS) } },
  // Without `defaultNonNullable: false`, a request would have to set every field that has a default.
  { rootTypes: true, rootTypesNoSchemaPrefix: true, defaultNonNullable: false }
)
// The descriptions would triple the length, because the document repeats a job's options in each request.
const text = HEADER + astToString(types, { formatOptions: { removeComments: true } })

const file = new URL(OUTPUT, repository)
if (!existsSync(file) || readFileSync(file, 'utf8') !== text) {
  if (process.argv.includes('--check')) {
    console.error(`${OUTPUT} is out of date: run \`make generate\``)
    process.exitCode = 1
  } else {
    writeFileSync(file, text)
  }
}
