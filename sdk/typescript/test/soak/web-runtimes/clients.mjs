// Runs the scenarios of a shared client on Bun and Deno, which scripts/soak/web-runtimes installs.

import { join } from 'node:path'
import { test } from 'node:test'

import { serve } from '../../edge/runtimes.mjs'
import { runScenarios } from '../../edge/scenarios.mjs'

const RUNTIMES = {
  Bun: {
    program: `@oven/bun-linux-${process.arch.replace('arm64', 'aarch64')}/bin/bun`,
    args: () => ['--no-install'],
    listen: "Bun.serve({ hostname: '127.0.0.1', port: 0, idleTimeout: 30, fetch: app.fetch })"
  },
  Deno: {
    program: `@deno/linux-${process.arch}-glibc/deno`,
    args: (client) => ['run', '--allow-net=127.0.0.1', ...(client === 'main' ? ['--allow-env', '--allow-sys'] : [])],
    listen: "Deno.serve({ hostname: '127.0.0.1', port: 0, onListen() {} }, app.fetch).addr"
  }
}

for (const [name, { program, args, listen }] of Object.entries(RUNTIMES)) {
  const start = (t, code, client) =>
    serve(t, join(import.meta.dirname, 'node_modules', program), [...args(client), 'main.mjs'], {
      'app.mjs': code,
      'main.mjs': `import app from './app.mjs'\nconsole.log(JSON.stringify({ port: ${listen}.port }))`
    })
  for (const client of ['edge', 'main']) test(`the ${client} client on ${name}`, (t) => runScenarios(t, client, start))
}
