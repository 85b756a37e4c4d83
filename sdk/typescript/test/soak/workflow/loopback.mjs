// Preloaded into the example's processes. Ends one that tries to connect beyond loopback, and keeps the servers of the
// conformance suite, which name no host, off the other interfaces.

import { Server, Socket } from 'node:net'

const { connect } = Socket.prototype
Socket.prototype.connect = function (...args) {
  const [first, second] = args.flat()
  const host = typeof first === 'object' ? first.host : typeof second === 'string' && second
  if (host && !['127.0.0.1', '::1', 'localhost'].includes(host)) {
    console.error(`refused a connection to ${host}`)
    process.exit(1)
  }
  return connect.apply(this, args)
}

const { listen } = Server.prototype
Server.prototype.listen = function (port, host, ...rest) {
  const address = typeof port === 'number' && host === undefined ? '127.0.0.1' : host
  return listen.call(this, port, address, ...rest)
}
