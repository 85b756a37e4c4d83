// Three PostgreSQL nodes under Patroni, with one etcd, all on loopback.

import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { openSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'

import { freePort, program, query, unprivileged } from '../support/postgres.mjs'
import { eventually } from '../support/wait.mjs'

const DEADLINE_MS = 300_000

function signal(pids, name) {
  for (const pid of pids) {
    try {
      process.kill(pid, name)
    } catch (error) {
      if (error.code !== 'ESRCH') throw error
    }
  }
}

function run(account, name, command, args) {
  const log = openSync(join(account.cwd, `${name}.log`), 'a')
  const env = { PATH: process.env.PATH, HOME: account.cwd }
  const child = spawn(command, args, { ...account, env, stdio: ['ignore', log, log] })
  return { pid: child.pid, exited: once(child, 'exit') }
}

async function createNode(account, name, etcd, synchronous) {
  const [port, api] = [await freePort(), `127.0.0.1:${await freePort()}`]
  const data = join(account.cwd, name)
  const config = {
    scope: 'soak',
    name,
    restapi: { listen: api, connect_address: api },
    etcd3: { host: etcd },
    watchdog: { mode: 'off' },
    bootstrap: {
      dcs: {
        // Shorter than in production, so that ten failovers take minutes.
        ttl: 8,
        loop_wait: 1,
        retry_timeout: 3,
        synchronous_mode: synchronous,
        synchronous_mode_strict: synchronous,
        maximum_lag_on_failover: 2 ** 40,
        postgresql: { use_pg_rewind: true, parameters: { wal_log_hints: 'on', wal_keep_size: '1GB' } }
      },
      initdb: [{ encoding: 'UTF8' }, { locale: 'C' }, { auth: 'trust' }]
    },
    postgresql: {
      listen: `127.0.0.1:${port}`,
      connect_address: `127.0.0.1:${port}`,
      data_dir: data,
      bin_dir: dirname(program('postgres')),
      pgpass: `${data}.pgpass`,
      remove_data_directory_on_rewind_failure: true,
      remove_data_directory_on_diverged_timelines: true,
      parameters: { unix_socket_directories: account.cwd },
      authentication: { superuser: { username: 'postgres' }, replication: { username: 'replicator' } }
    }
  }
  writeFileSync(`${data}.json`, JSON.stringify(config))
  let patroni
  return {
    port,
    url: `postgres://postgres@127.0.0.1:${port}/postgres`,
    start: () => (patroni = run(account, name, 'patroni', [`${data}.json`])),
    /** Ends every process of the node at once, as the loss of its machine would. */
    kill() {
      if (!patroni) return
      const postmaster = Number.parseInt(readFileSync(join(data, 'postmaster.pid'), 'utf8'))
      signal([patroni.pid, postmaster], 'SIGSTOP')
      const backends = execFileSync('sh', ['-c', `pgrep -P ${postmaster} || true`], { encoding: 'utf8' })
      signal([patroni.pid, postmaster, ...backends.split('\n').filter(Boolean).map(Number)], 'SIGKILL')
      const { exited } = patroni
      patroni = undefined
      return exited
    }
  }
}

/** Returns `{ url, primary(), stallStandbys(), stop() }`. `primary` waits until both standbys follow it. */
export async function startCluster({ synchronous }) {
  const account = unprivileged()
  const [client, peer] = [`127.0.0.1:${await freePort()}`, `http://127.0.0.1:${await freePort()}`]
  const etcd = run(account, 'etcd', 'etcd', [
    ...['--listen-client-urls', `http://${client}`, '--advertise-client-urls', `http://${client}`],
    ...[
      '--listen-peer-urls',
      peer,
      '--initial-advertise-peer-urls',
      peer,
      '--initial-cluster',
      `default=${peer}`
    ]
  ])
  const nodes = []
  for (const name of ['a', 'b', 'c']) nodes.push(await createNode(account, name, client, synchronous))
  for (const node of nodes) node.start()

  const isFollowed = `select count(*) = 2 and (not $1 or bool_or(sync_state = 'sync')) as ok
    from pg_stat_replication where state = 'streaming'`
  async function findPrimary() {
    for (const node of nodes) {
      const [row] = await query(node.url, isFollowed, [synchronous]).catch(() => [])
      if (row?.ok) return node
    }
  }
  return {
    url: `postgres://postgres@${nodes.map((node) => `127.0.0.1:${node.port}`).join(',')}/postgres`,
    primary: () => eventually('a primary has two standbys', findPrimary, DEADLINE_MS),
    async stallStandbys(primary) {
      const senders = await query(primary.url, 'select pid from pg_stat_replication')
      signal(
        senders.map((sender) => sender.pid),
        'SIGSTOP'
      )
    },
    async stop() {
      signal([etcd.pid], 'SIGKILL')
      await Promise.all([etcd.exited, ...nodes.map((node) => node.kill())])
    }
  }
}
