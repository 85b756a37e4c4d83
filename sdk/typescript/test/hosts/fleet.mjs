// Instances of app.mjs that share only a database: each has its own socket directory, and so its own server.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'

import { query } from '../support/postgres.mjs'
import { childrenOf, commandLine, serversOf } from '../support/processes.mjs'
import { binary, temporaryDirectory } from '../support/server.mjs'
import { eventually } from '../support/wait.mjs'

/** Returns the names of the servers that hold an ownership lease. Each is a host name and a process ID. */
export async function ownerNames(database) {
  const live = "select name from millpond.server where process <> 'stopped' and seen_at > now() - interval '5 s'"
  return (await query(database, live)).map(({ name }) => name)
}

export const isNameOf = (name, pid) => new RegExp(`\\bprocess ${pid}\\b`).test(name)

/** Runs an instance beside the test. `command` goes before its command line. */
const onThisMachine = (database) => ({ database, command: [], isOwn: isNameOf })

class Host {
  /** The counts of its events. */
  counts = { ready: 0, sent: 0, started: 0, failed: 0, problem: 0, idle: 0 }

  constructor(place, child) {
    this.place = place
    this.child = child
    this.closed = once(child, 'close')
  }

  /** The application's process, which a command that creates a PID namespace has as its child. */
  get pid() {
    const { pid } = this.child
    return commandLine(pid).startsWith(process.execPath) ? pid : childrenOf(pid)[0]
  }

  async stopSending() {
    process.kill(this.pid, 'SIGUSR2')
    await eventually('the last send has returned', () => this.counts.idle > 0)
  }

  /** Signals the application and its server, as the loss or the suspension of their machine would. */
  signal(signal) {
    const { pid } = this
    if (pid === undefined) return
    for (const target of [...serversOf({ pid }), pid]) process.kill(target, signal)
  }
}

export class Fleet {
  hosts = []
  /** The details of the events of all hosts. */
  events = { sent: [], started: [], failed: [], problem: [] }
  #place
  #settings

  /**
   * Starts three hosts. `place(database)` says where a new one runs, as `onThisMachine` does. The jobs of a host that
   * crashes are retried after `expireInSeconds`.
   */
  static async start(t, database, { place = onThisMachine, expireInSeconds = 900, program } = {}) {
    await query(database, 'create table sent (id uuid); create table worked (id uuid)')
    const fleet = new Fleet(database, place, expireInSeconds)
    t.after(() => Promise.all([...fleet.hosts].map((host) => fleet.kill(host))))
    // Together, so that they also race to create the schema.
    await Promise.all([fleet.add(program), fleet.add(program), fleet.add(program)])
    await fleet.progress()
    return fleet
  }

  constructor(database, place, expireInSeconds) {
    this.database = database
    this.#place = place
    const now = new Date()
    const daily = `${now.getUTCSeconds()} ${now.getUTCMinutes()} ${now.getUTCHours()} * * *`
    this.#settings = { daily, expireInSeconds }
  }

  async add(program = binary) {
    const place = this.#place(this.database)
    const settings = JSON.stringify({ ...this.#settings, database: place.database })
    const [file, ...args] = [...place.command, process.execPath, join(import.meta.dirname, 'app.mjs'), settings]
    const env = { ...process.env, MILLPOND_BINARY: program, MILLPOND_SOCKET_DIR: temporaryDirectory() }
    const host = new Host(place, spawn(file, args, { env, stdio: ['ignore', 'pipe', 'inherit'] }))
    this.hosts.push(host)
    await new Promise((resolve, reject) => {
      host.closed.then(() => reject(new Error('a host exited before it was ready')))
      createInterface(host.child.stdout).on('line', (line) => {
        const [event, detail] = JSON.parse(line)
        this.events[event]?.push(detail)
        host.counts[event]++
        if (event === 'ready') resolve()
      })
    })
    return host
  }

  /** Stops a host as a deployment does. Its server gets no signal. */
  async stop(host) {
    process.kill(host.pid, 'SIGTERM')
    assert.deepEqual(await host.closed, [0, null])
    this.hosts.splice(this.hosts.indexOf(host), 1)
  }

  async kill(host) {
    host.signal('SIGKILL')
    await host.closed
    this.hosts.splice(this.hosts.indexOf(host), 1)
  }

  /** Waits until one of `hosts` is the only owner, and returns it. */
  owner(hosts = this.hosts) {
    return eventually('one host owns the schema', async () => {
      const names = await ownerNames(this.database)
      return names.length === 1 && hosts.find((host) => host.place.isOwn(names[0], serversOf(host)[0]))
    })
  }

  /** Returns the hosts with the owner second, so that faults in this order hit both roles. */
  async inTurn() {
    const owner = await this.owner()
    return this.hosts.filter((host) => host !== owner).toSpliced(1, 0, owner)
  }

  servers() {
    return this.hosts.flatMap(serversOf)
  }

  /** Waits until one of `hosts` is the owner, and each has traffic after that. */
  async progress(hosts = this.hosts) {
    await this.owner(hosts)
    await this.traffic(hosts)
  }

  /** Waits until each of `hosts` has sent and worked further jobs. */
  async traffic(hosts = this.hosts) {
    const before = hosts.map(({ counts }) => ({ ...counts }))
    await eventually('each host sends and works', () =>
      hosts.every(({ counts }, at) => counts.sent >= before[at].sent + 8 && counts.started > before[at].started)
    )
  }

  /** Runs the other hosts while one is out, between `begin` and `end`. */
  async without(host, begin, end) {
    await begin()
    await this.progress(this.hosts.filter((other) => other !== host))
    await end()
    await this.progress()
  }

  /** Kills each host in turn, and starts another once the rest have carried on. */
  async killEach() {
    for (const host of await this.inTurn())
      await this.without(
        host,
        () => this.kill(host),
        () => this.add()
      )
  }

  /** Freezes each host in turn, until the rest have carried on and for `moreMs` longer. */
  async freezeEach(moreMs = 0) {
    for (const host of await this.inTurn()) {
      const thaw = () => sleep(moreMs).then(() => host.signal('SIGCONT'))
      await this.without(host, () => host.signal('SIGSTOP'), thaw)
    }
  }

  /** Replaces each host, and starts the new one before it stops the old one. */
  async deploy(program, afterEach) {
    for (const host of await this.inTurn()) {
      await this.add(program)
      await this.stop(host)
      await this.progress()
      await afterEach?.()
    }
  }
}
