// Bundles a web application, and serves it on a loopback port of workerd, Bun or Deno.

import { spawn } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { builtinModules, createRequire } from 'node:module'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { build } from 'esbuild'

import { temporaryDirectory } from '../support/server.mjs'

const EDGE = { platform: 'neutral', external: ['cloudflare:workers'] }
const MAIN = {
  platform: 'node',
  alias: {
    ...Object.fromEntries(builtinModules.map((name) => [name, `node:${name}`])),
    'millpond/edge': fileURLToPath(import.meta.resolve('millpond'))
  },
  banner: { js: "import { createRequire } from 'node:module'; const require = createRequire('/app.mjs');" }
}

/** `client` is `edge` or `main`. A bundle of the edge client fails if it imports a module of Node. */
export async function bundle(client, url, contents = "export { default } from './app.mjs'") {
  const { outputFiles } = await build({
    ...(client === 'edge' ? EDGE : MAIN),
    stdin: { contents, resolveDir: import.meta.dirname, loader: 'ts' },
    define: { SERVER_URL: JSON.stringify(url) },
    format: 'esm',
    bundle: true,
    minify: true,
    write: false
  })
  return outputFiles[0].text
}

/** Starts a program that prints its port as JSON. It lasts for the test `t`. Returns its URL. */
export async function serve(t, program, args, files) {
  const cwd = temporaryDirectory()
  for (const [name, text] of Object.entries(files)) writeFileSync(join(cwd, name), text)
  const env = { HOME: cwd, DO_NOT_TRACK: '1', DENO_NO_UPDATE_CHECK: '1' }
  const child = spawn(program, args, { cwd, env, stdio: ['ignore', 'pipe', 'inherit'] })
  t.after(() => child.kill('SIGKILL'))
  for await (const line of createInterface(child.stdout)) return `http://127.0.0.1:${JSON.parse(line).port}`
  throw new Error(`${program} exited before it listened`)
}

/** The edge client gets the oldest date that it supports, which has none of Node's modules or globals. */
export function startWorkerd(t, code, client, variables = {}) {
  const bindings = Object.entries(variables).map(([name, text]) => `(name = "${name}", text = "${text}")`)
  const config = `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [
    (name = "app", worker = (
      modules = [(name = "app.mjs", esModule = embed "app.mjs")],
      compatibilityDate = "${client === 'edge' ? '2024-11-11' : '2026-06-01'}",
      compatibilityFlags = [${client === 'edge' ? '' : '"nodejs_compat"'}],
      bindings = [${bindings}])),
    (name = "internet", network = (allow = ["127.0.0.1/32"]))],
  sockets = [(name = "http", address = "127.0.0.1:0", http = (), service = "app")]);`
  const program = createRequire(import.meta.url)('workerd').default
  return serve(t, program, ['serve', 'config.capnp', '--control-fd=1'], { 'config.capnp': config, 'app.mjs': code })
}
