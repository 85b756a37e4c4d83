/** The thread that runs a bundle's functions. It has its own connections to the server and the database. */

import { connect } from '../app/command.js'
import { serve, settings } from '../app/host/thread/inside.js'
import { reachesServer, type Connection } from '../http/connection.js'
import { persist } from '../http/retry.js'
import { Workpool } from '../workpool/index.js'
import { CronSchedules, type Cron } from './crons.js'
import { register, type Bundle } from './functions.js'
import type { Settings } from './settings.js'
import { convexValues } from './values.js'

export interface RuntimeMethods {
  /** Registers the functions and connects. */
  open(): Promise<{ names: string[]; warnings: string[] }>
  /** Starts working tasks. */
  start(): void
  /** Updates the server's schedules, through an outage of any length. */
  syncCrons(): Promise<{ count: number; warnings: string[] }>
  /** The arguments and the result are in Convex's JSON form. */
  run(call: { name: string; args: unknown }): Promise<unknown>
  stop(graceMs: number): Promise<void>
}

let bundle: Bundle
let connection: Connection
let pool: Workpool
let crons: Cron[]
let schedules: CronSchedules
const stopping = new AbortController()
let values: ReturnType<typeof convexValues>

const methods: RuntimeMethods = {
  async open() {
    const { server, database } = settings as Settings
    const { functions, warnings, ...project } = register(bundle, database.databaseUrl !== undefined)
    connection = await connect(server)
    crons = project.crons
    schedules = new CronSchedules(connection)
    values = convexValues(bundle)
    pool = await Workpool.connect({ connection, ...database, functions, values })
    return { names: Object.keys(functions), warnings }
  },
  start: () => pool.start(),
  async syncCrons() {
    const sync = () => schedules.sync(crons, stopping.signal)
    const warnings = await persist(sync, { othersPass: () => reachesServer(connection) })
    return { count: crons.length - warnings.length, warnings }
  },
  run: async ({ name, args }) => values.encode(await pool.run(name, values.decode(args))),
  stop(graceMs) {
    stopping.abort()
    return pool.stop({ graceMs })
  }
}

serve(methods, (exports) => void (bundle = exports as unknown as Bundle))
