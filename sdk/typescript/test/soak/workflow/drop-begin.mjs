// Preloaded into a replica. Drops one PostgreSQL connection, as the transaction that starts the first step begins.

import { Socket } from 'node:net'

const { write } = Socket.prototype
let hasReadStep = false
let hasDropped = false
Socket.prototype.write = function (chunk, ...rest) {
  hasReadStep ||= chunk.includes('workflow_steps')
  if (hasDropped || !hasReadStep || !chunk.includes('begin\0')) return write.call(this, chunk, ...rest)
  hasDropped = true
  this.destroy(new Error('dropped at begin'))
  return false
}
