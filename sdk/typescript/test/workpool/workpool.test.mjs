// Runs the work pool suites on two shared servers. Each test has its own environment.

import { after, before, describe } from 'node:test'

import { query, startPostgres } from '../support/postgres.mjs'
import { startServer } from '../support/server.mjs'
import { crashTests } from './crashes.mjs'
import { inputTests } from './input.mjs'
import { mutationTests, sqliteTests } from './mutations.mjs'
import { schedulerTests } from './scheduler.mjs'
import { sqlTests } from './sql.mjs'
import { taskTests } from './tasks.mjs'

const sqlite = {}
const postgres = {}

before(async () => {
  postgres.cluster = await startPostgres()
  postgres.databaseUrl = await postgres.cluster.createDatabase()
  await query(postgres.databaseUrl, 'create table notes (note text primary key)')
  postgres.server = await startServer({ databaseUrl: postgres.databaseUrl })
  sqlite.server = await startServer()
})

after(async () => {
  await Promise.all([sqlite.server.stop(), postgres.server.stop()])
  await postgres.cluster.stop()
})

describe('input', () => inputTests(sqlite))
describe('tasks', { concurrency: 4 }, () => taskTests(sqlite))
describe('mutations on SQLite', { concurrency: 4 }, () => {
  mutationTests(sqlite)
  sqliteTests(sqlite)
})
describe('mutations on PostgreSQL', { concurrency: 4 }, () => {
  mutationTests(postgres)
  sqlTests(postgres)
})
describe('scheduler on SQLite', { concurrency: 4 }, () => schedulerTests(sqlite))
describe('scheduler on PostgreSQL', { concurrency: 4 }, () => schedulerTests(postgres))
describe('crashes on SQLite', { concurrency: 2 }, () => crashTests(sqlite))
describe('crashes on PostgreSQL', { concurrency: 2 }, () => crashTests(postgres))
