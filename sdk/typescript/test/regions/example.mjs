// Runs examples/regions as a user does: reads what it prints, and types its commands.

import assert from 'node:assert/strict'
import { execSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { createInterface } from 'node:readline'

import { repository } from '../support/server.mjs'

/** A region's `neighbour` is its first backup in haproxy.cfg. */
export async function startExample() {
  const PATH = [process.env.MILLPOND_TEST_POSTGRES_BIN, process.env.PATH].filter(Boolean).join(':')
  const child = spawn(join(repository, 'examples/regions/regions.py'), {
    env: { ...process.env, PATH },
    stdio: ['pipe', 'pipe', 'inherit']
  })
  const exited = once(child, 'exit')
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]()
  const nextLine = async () => (await lines.next()).value ?? assert.fail('the example exited')
  let banner = ''
  while (!banner.includes('Ctrl-C')) banner += `${await nextLine()}\n`

  const rows = banner.matchAll(/^(?<id>\w+) +(?<url>http\S+) +(?<databaseUrl>\S+)$/gm)
  const regions = Array.from(rows, ({ groups }) => ({ ...groups }))
  assert.equal(regions.length, 3, banner)
  for (const [index, region] of regions.entries()) region.neighbour = regions[(index + 1) % regions.length]
  const [, directory] = /^Logs are in (.+)$/m.exec(banner)
  return {
    ...Object.fromEntries(banner.match(/\w+=\S+/g).map((pair) => pair.split('='))),
    regions,
    directory,
    logs: () => execSync('tail -n 40 *-server.log', { cwd: directory, encoding: 'utf8' }),
    async type(command) {
      child.stdin.write(`${command}\n`)
      assert.equal(await nextLine(), 'done')
    },
    async interrupt() {
      child.kill('SIGINT')
      return (await exited)[0]
    }
  }
}
