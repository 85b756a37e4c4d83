/** The thread that runs a bundle's functions. It has its own connections to the server and the database. */

import { connect } from '../app/command.js'
import { serve, settings } from '../app/host/thread/inside.js'
import { Workpool } from '../workpool/index.js'
import { register, type Bundle } from './functions.js'
import type { Settings } from './settings.js'
import { convexValues } from './values.js'

export interface RuntimeMethods {
  /** Registers the functions and connects. */
  open(): Promise<{ names: string[]; warnings: string[] }>
  /** Starts working tasks. */
  start(): void
  /** The arguments and the result are in Convex's JSON form. */
  run(call: { name: string; args: unknown }): Promise<unknown>
  stop(graceMs: number): Promise<void>
}

let bundle: Bundle
let pool: Workpool
let values: ReturnType<typeof convexValues>

const methods: RuntimeMethods = {
  async open() {
    const { server, database } = settings as Settings
    const { functions, warnings } = register(bundle, database.databaseUrl !== undefined)
    values = convexValues(bundle)
    pool = await Workpool.connect({ connection: await connect(server), ...database, functions, values })
    return { names: Object.keys(functions), warnings }
  },
  start: () => pool.start(),
  run: async ({ name, args }) => values.encode(await pool.run(name, values.decode(args))),
  stop: (graceMs) => pool.stop({ graceMs })
}

serve(methods, (exports) => void (bundle = exports as unknown as Bundle))
