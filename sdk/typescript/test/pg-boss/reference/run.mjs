// Runs a function against npm's pg-boss and prints its result as JSON.

import * as library from 'pg-boss'

const [module, name, args] = process.argv.slice(2)
const { [name]: run } = await import(`./${module}.mjs`)
process.stdout.write(JSON.stringify(await run(library, ...JSON.parse(args))))
