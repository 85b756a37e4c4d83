// PostgreSQL nodes under Patroni, and their etcd members, all on loopback.

import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, openSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'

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

async function createEtcd(account, names) {
  const members = []
  for (const name of names) {
    const [address, peer] = [`127.0.0.1:${await freePort()}`, `http://127.0.0.1:${await freePort()}`]
    members.push({ name, address, peer })
  }
  const peers = members.map(({ name, peer }) => `${name}=${peer}`).join(',')
  return members.map(({ name, address, peer }) => {
    const args = [
      ...['--name', name, '--initial-cluster', peers],
      ...['--listen-client-urls', `http://${address}`, '--advertise-client-urls', `http://${address}`],
      ...['--listen-peer-urls', peer, '--initial-advertise-peer-urls', peer]
    ]
    let etcd
    return {
      name,
      address,
      start: () => (etcd = run(account, `etcd-${name}`, 'etcd', args)),
      freeze: () => signal([etcd.pid], 'SIGSTOP'),
      kill() {
        signal([etcd.pid], 'SIGKILL')
        return etcd.exited
      }
    }
  })
}

async function createNode(account, name, etcd, { settings, parameters }) {
  const [port, api] = [await freePort(), `127.0.0.1:${await freePort()}`]
  const data = join(account.cwd, name)
  const config = {
    scope: 'soak',
    name,
    restapi: { listen: api, connect_address: api },
    etcd3: { hosts: etcd.map((member) => member.address) },
    watchdog: { mode: 'off' },
    bootstrap: {
      dcs: {
        ...settings,
        postgresql: {
          use_pg_rewind: true,
          parameters: { wal_log_hints: 'on', wal_keep_size: '1GB', ...parameters }
        }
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
  /** Suspends every process of the node, and returns their IDs. */
  function freeze() {
    signal([patroni.pid], 'SIGSTOP')
    const pidFile = join(data, 'postmaster.pid')
    const postmaster = existsSync(pidFile) && Number.parseInt(readFileSync(pidFile, 'utf8'))
    // In single-user mode, during crash recovery, the ID is negative.
    if (!(postmaster > 0)) return [patroni.pid]
    signal([postmaster], 'SIGSTOP')
    const children = execFileSync('sh', ['-c', `pgrep -P ${postmaster} || true`], { encoding: 'utf8' })
    const backends = children.split('\n').filter(Boolean).map(Number)
    signal(backends, 'SIGSTOP')
    return [patroni.pid, postmaster, ...backends]
  }
  return {
    name,
    port,
    url: `postgres://postgres@127.0.0.1:${port}/postgres`,
    start: () => (patroni = run(account, name, 'patroni', [`${data}.json`])),
    /** Counts the synchronous standbys in etcd, where Patroni records them later than in PostgreSQL. */
    async promotable() {
      const cluster = await fetch(`http://${api}/cluster`)
        .then((response) => response.json())
        .catch(() => undefined)
      return cluster?.members.filter((member) => member.role === 'sync_standby').length
    },
    freeze,
    /** Ends every process of the node at once, as the loss of its machine would. */
    kill() {
      if (!patroni) return
      signal(freeze(), 'SIGKILL')
      const { exited } = patroni
      patroni = undefined
      return exited
    }
  }
}

/**
 * Starts a cluster with Patroni's dynamic `settings` and PostgreSQL's `parameters`, and stops it after the test. The
 * first node begins as the primary. `primary()` waits until every standby follows it, synchronously where configured.
 */
export async function startCluster(t, { nodeNames, etcdNames, settings, parameters }) {
  const account = unprivileged()
  const etcd = await createEtcd(account, etcdNames)
  const nodes = []
  for (const name of nodeNames) nodes.push(await createNode(account, name, etcd, { settings, parameters }))
  const [first, ...standbys] = nodes
  for (const member of [...etcd, first]) member.start()
  t.after(() => Promise.all([...etcd, ...nodes].map((member) => member.kill())))
  await eventually('the first node runs', () => query(first.url, 'select').catch(() => false), DEADLINE_MS)
  for (const node of standbys) node.start()

  const synchronous = settings.synchronous_mode ? (settings.synchronous_node_count ?? 1) : 0
  const isFollowed = `select count(*) = $1 and count(*) filter (where sync_state = 'sync') = $2 as ok
    from pg_stat_replication where state = 'streaming'`
  async function findPrimary() {
    for (const node of nodes) {
      const [row] = await query(node.url, isFollowed, [standbys.length, synchronous]).catch(() => [])
      if (row?.ok && (await node.promotable()) === synchronous) return node
    }
    // Each check starts a backend on every node.
    await sleep(500)
  }
  return {
    url: `postgres://postgres@${nodes.map((node) => `127.0.0.1:${node.port}`).join(',')}/postgres`,
    nodes,
    etcd,
    primary: () => eventually('every standby follows a primary', findPrimary, DEADLINE_MS),
    async stallStandbys(primary) {
      const senders = await query(primary.url, 'select pid from pg_stat_replication')
      signal(
        senders.map((sender) => sender.pid),
        'SIGSTOP'
      )
    }
  }
}
