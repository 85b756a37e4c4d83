// The runner's end of the connection that each run of a handler opens.

import { once } from 'node:events'
import { createServer } from 'node:net'
import { createInterface } from 'node:readline'

/** Returns `{ port, runsOf(jobId) }`. A run has the `lines` that it has sent, and takes a `command(name, text)`. */
export async function listenForHandlers(t) {
  const runs = []
  const server = createServer((socket) => {
    const lines = []
    runs.push({ lines, command: (...command) => socket.write(`${JSON.stringify(command)}\n`) })
    // A worker may drop or kill its handler, which resets the connection.
    const ignore = () => {}
    createInterface(socket.on('error', ignore))
      .on('error', ignore)
      .on('line', (line) => lines.push(line))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close())
  return { port: server.address().port, runsOf: (id) => runs.filter(({ lines }) => lines[0] === id) }
}
