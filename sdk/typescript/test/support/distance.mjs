// Proxies on loopback that put a database at a distance, and count the round trips to it that a call waits for.

import { once } from 'node:events'
import { connect, createServer } from 'node:net'

export class Distance {
  /** Each direction takes half of it. */
  roundTripMs
  /** For the database and each host, the length of the longest chain of messages that has reached it. */
  #depths = new Map()
  #pending = []

  constructor(roundTripMs) {
    this.roundTripMs = roundTripMs
  }

  /** Returns the URL at which one host reaches the database. */
  async host(database) {
    const url = new URL(database)
    const { port } = url
    const server = createServer({ noDelay: true }, (near) => {
      const far = connect({ port, host: '127.0.0.1', noDelay: true })
      this.#carry([near, url.href], [far, 'database'])
      this.#carry([far, 'database'], [near, url.href])
    })
    await once(server.unref().listen(0, '127.0.0.1'), 'listening')
    url.port = server.address().port
    return url.href
  }

  /** Returns the round trips of a call on the host with this URL. Other traffic can only add to them. */
  async count(host, call) {
    const depths = (this.#depths = new Map())
    await call()
    return (depths.get(host) ?? 0) / 2
  }

  /** Calls `then` after about this long. */
  wait(ms, then) {
    setTimeout(then, ms)
  }

  #carry([from, sender], [to, receiver]) {
    from.on('error', () => {}).on('close', () => this.#later(() => to.end()))
    from.on('data', (chunk) => {
      const depths = this.#depths
      const depth = (depths.get(sender) ?? 0) + 1
      this.#later(() => {
        depths.set(receiver, Math.max(depths.get(receiver) ?? 0, depth))
        to.write(chunk)
      })
    })
  }

  #later(deliver) {
    if (this.#pending.push({ at: performance.now() + this.roundTripMs / 2, deliver }) === 1) this.#deliverDue()
  }

  #deliverDue() {
    while (this.#pending[0]?.at <= performance.now()) this.#pending.shift().deliver()
    if (this.#pending.length > 0) this.wait(this.#pending[0].at - performance.now(), () => this.#deliverDue())
  }
}
