// DBOS as a peer, on the benchmark's own PostgreSQL.

import { createRequire } from 'node:module'

/** Loads and configures DBOS. Register workflows, and then launch it. */
export function configureDbos({ databaseUrl, poolSize }) {
  // These variables could connect it to a hosted service.
  for (const name of Object.keys(process.env)) if (name.startsWith('DBOS')) delete process.env[name]
  const { DBOS } = createRequire(new URL('../peers/dbos/', import.meta.url))('@dbos-inc/dbos-sdk')
  const quiet = { enableOTLP: false, tracingEnabled: false, logLevel: 'error' }
  DBOS.setConfig({ name: 'bench', systemDatabaseUrl: databaseUrl, systemDatabasePoolSize: poolSize, ...quiet })
  return DBOS
}
