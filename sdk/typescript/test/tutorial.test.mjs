// Follows docs/guides/get-started-with-node.md as a reader would, changing only the archives' path and the port.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'

import { dist, env, offlineProject } from './support/archives.mjs'
import { assertShown, blocks } from './support/page.mjs'
import { repository } from './support/server.mjs'
import { eventually } from './support/wait.mjs'

const page = readFileSync(join(repository, 'docs/guides/get-started-with-node.md'), 'utf8')

/** Starts a block of commands in its own process group, as a terminal does. */
function startTerminal(t, commands, options) {
  const script = `exec 2>&1\n${commands}`
  const child = spawn('sh', ['-ec', script], { ...options, detached: true, stdio: ['ignore', 'pipe', 'inherit'] })
  let output = ''
  let closed = false
  child.stdout.setEncoding('utf8').on('data', (text) => (output += text))
  const ended = once(child, 'close').then(([code]) => {
    closed = true
    return code
  })
  async function signal(name) {
    if (!closed) process.kill(-child.pid, name)
    await eventually(`\`${commands.trim()}\` ends`, () => closed)
  }
  // `millpond dev` runs its command in another process group, which SIGKILL would leave running.
  t.after(() => signal('SIGTERM'))
  return {
    ended,
    output: () => output,
    interrupt: () => signal('SIGINT'),
    /** Waits until the output has the lines of `shown`. */
    async shows(shown) {
      // After a timeout, the assertion below reports the missing line with the output.
      await eventually('the output appears', () => closed || isShown(shown, output)).catch(() => {})
      assertShown(shown, output)
    }
  }
}

function isShown(shown, output) {
  try {
    assertShown(shown, output)
    return true
  } catch {
    return false
  }
}

/** Opens the dashboard, follows the links whose text matches each pattern in turn, and returns the last page. */
async function click(url, ...patterns) {
  const open = async (path) => {
    const response = await fetch(new URL(path.replaceAll('&#x2f;', '/').replaceAll('&amp;', '&'), url))
    const html = await response.text()
    assert.equal(response.status, 200, `${path}:\n${html}`)
    return html
  }
  let html = await open('/')
  for (const pattern of patterns) {
    const link = [...html.matchAll(/<a [^>]*?href="([^"]*)"[^>]*>([^<]*)/g)].find(([, , text]) => pattern.test(text))
    assert.ok(link, `no link matches ${pattern} in:\n${html}`)
    html = await open(link[1])
  }
  return html
}

test('the Node tutorial works from the archives', async (t) => {
  const cwd = await offlineProject()
  const options = { cwd, env: { ...env, MILLPOND_LISTEN: '127.0.0.1:0' } }
  const commands = blocks(page.replaceAll('/path/to/millpond/dist', JSON.stringify(dist)), 'sh')
  const outputs = blocks(page, 'text')
  let url
  // Only the CLI needs the port. The application finds the server by its data directory.
  const startNext = () => {
    const block = commands.shift()
    return startTerminal(t, url ? block.replaceAll('npx millpond', `MILLPOND_URL=${url} $&`) : block, options)
  }
  async function runNext() {
    const terminal = startNext()
    assert.equal(await terminal.ended, 0, terminal.output())
    return terminal.output()
  }
  const jobsIn = async (state) => {
    const response = await fetch(`${url}/v1/jobQueues/emails:find`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ states: [state] })
    })
    assert.equal(response.status, 200)
    return (await response.json()).jobs.length
  }

  // Install, write a task, and start the worker.
  await runNext()
  for (const source of blocks(page, 'ts')) writeFileSync(join(cwd, /^\/\/ (\S+)\n/.exec(source)[1]), source)
  const worker = startNext()
  await worker.shows(outputs.shift().replace(':8400', ':…'))
  url = /listening on (\S+)\n/.exec(worker.output())[1]

  // List the task, and run it.
  await eventually('the worker is listed', async () => (await (await fetch(`${url}/v1/workers`)).json()).workers.length)
  assertShown(outputs.shift(), await runNext())
  assertShown(outputs.shift(), await runNext())
  await worker.shows(outputs.shift())

  // Send a job that fails, and find out why.
  assertShown(outputs.shift(), await runNext())
  await worker.shows(outputs.shift())
  await eventually('the job has failed', async () => (await jobsIn('failed')) === 1)
  assertShown(outputs.shift(), await runNext())
  const job = await click(url, /^Failures$/, /ENOENT/, /^[0-9a-f-]{36}$/)
  assert.match(job, /bob@example\.com/)
  assert.match(job, /tasks\.mts:\d+/)

  // Fix it and retry.
  await runNext()
  await worker.shows(outputs.shift())
  await eventually('both jobs have completed', async () => (await jobsIn('completed')) === 2)
  assertShown(outputs.shift(), await runNext())

  await worker.interrupt()
  assert.deepEqual({ commands, outputs }, { commands: [], outputs: [] }, 'the test skipped blocks of the page')
})
