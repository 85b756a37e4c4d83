/** `millpond import-pg-boss`: copies the queues, schedules, subscriptions and waiting jobs of a pg-boss schema. */

import { parseArgs } from 'node:util'
import { messageOf } from '../base/errors.js'
import { connect, type Connection } from '../http/connection.js'
import { environmentOf, quoteIdentifier } from '../pg-boss/names.js'
import { checkSchema, resolveSchema } from '../pg-boss/validation/config.js'
import { importDefinitions } from './definitions.js'
import { JobImport } from './jobs.js'
import { Ledger } from './ledger.js'
import { Replacement } from './replace.js'
import { Report } from './report.js'
import { Source } from './source.js'

const EXIT = { imported: 0, failed: 1, usage: 2, skipped: 4 }

const HELP = `Import the queues, schedules, subscriptions and waiting jobs of a pg-boss schema

Usage: millpond import-pg-boss --database-url URL [OPTIONS]

Stop pg-boss's workers first, or they will run the same jobs. The rows of the pg-boss tables are only read.
The command can be repeated: it imports each item once.

Options:
  --database-url URL      The database that holds the pg-boss schema [env: MILLPOND_DATABASE_URL]
  --schema NAME           The pg-boss schema [default: pgboss]
  --url URL               Import into this server [env: MILLPOND_URL] [default: an attached server on the database]
  --data-dir DIR          Import into an attached server on this SQLite data directory
  --database-schema NAME  The schema of the server's tables [default: millpond]
  --environment NAME      The destination environment [default: the one that millpond/pg-boss uses for the schema]
  --replace-tables        If nothing was skipped, rename the schema to NAME_old and create Millpond's views in its place
  -h, --help              Print help

Exit codes: 0 if everything is imported, 1 on failure, 2 for invalid arguments, 4 if something was skipped.`

const OPTIONS = {
  'database-url': { type: 'string' },
  schema: { type: 'string', default: 'pgboss' },
  url: { type: 'string' },
  'data-dir': { type: 'string' },
  'database-schema': { type: 'string' },
  environment: { type: 'string' },
  'replace-tables': { type: 'boolean', default: false },
  help: { type: 'boolean', short: 'h' }
} as const

type Settings = NonNullable<ReturnType<typeof parse>>

/** Runs the command and returns its exit code. */
export async function main(argv: string[]): Promise<number> {
  let settings: Settings | undefined
  try {
    settings = parse(argv)
  } catch (error) {
    console.error(`millpond: ${messageOf(error)}\nRun "millpond import-pg-boss --help" for usage.`)
    return EXIT.usage
  }
  try {
    if (settings) return await run(settings)
    console.log(HELP)
    return 0
  } catch (error) {
    console.error(`millpond: cannot import from pg-boss: ${messageOf(error)}`)
    return EXIT.failed
  }
}

/** Returns the settings, or `undefined` if the arguments ask for help. */
function parse(args: string[]) {
  const { values } = parseArgs({ args, options: OPTIONS })
  if (values.help) return undefined
  const databaseUrl = values['database-url'] ?? process.env.MILLPOND_DATABASE_URL
  if (!databaseUrl) throw new Error('--database-url is required')
  const { url, schema, 'data-dir': dataDir, 'replace-tables': replace } = values
  checkSchema(schema)
  if (replace && dataDir !== undefined) throw new Error('--replace-tables cannot be combined with --data-dir')
  const destination = {
    url,
    dataDir,
    database: dataDir === undefined ? databaseUrl : undefined,
    databaseSchema: values['database-schema'],
    environment: values.environment ?? environmentOf(schema)
  }
  return { databaseUrl, schema: resolveSchema(schema), destination, replace }
}

async function run({ databaseUrl, schema, destination, replace }: Settings): Promise<number> {
  const source = new Source(databaseUrl, schema)
  let connection: Connection | undefined
  try {
    await source.connect()
    const replacement = replace ? new Replacement(source, schema, destination) : undefined
    if (await replacement?.isDone()) {
      console.log(`schema ${quoteIdentifier(schema)} already has Millpond's views in place of pg-boss's tables`)
      return EXIT.imported
    }
    const snapshotTime = await source.begin(replace)
    connection = await connect(destination)
    await connection.ensureEnvironment()
    await replacement?.check(connection)
    const ledger = await Ledger.open(connection)
    const report = new Report(ledger)
    await importDefinitions(source, connection, report)
    await new JobImport(connection, report, snapshotTime).run(source)
    await ledger.finish(snapshotTime)
    report.printTotals()
    if (!report.skippedAny) await replacement?.finish()
    else if (replacement) console.log('the tables were not replaced, because items were skipped')
    return report.skippedAny ? EXIT.skipped : EXIT.imported
  } finally {
    await Promise.all([source.close(), connection?.close()])
  }
}
