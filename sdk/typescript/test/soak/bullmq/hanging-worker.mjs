// A worker that reports its first job to its parent and never finishes it.

import * as systems from './systems.mjs'

const [system, ...args] = JSON.parse(process.argv[2])
process.once('disconnect', () => process.exit(1))
await systems[system](...args).work((data) => new Promise(() => process.send(data)))
