// @ts-check
// Runs test files in the order given, each once. `node --test` sorts them, so a long file could start last and run alone.
// If JUNIT_REPORT is set, also writes JUnit XML to that path.

import { subscribe } from 'node:diagnostics_channel'
import { createWriteStream, mkdirSync } from 'node:fs'
import { dirname } from 'node:path'
import { PassThrough } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { run } from 'node:test'
import { junit, spec } from 'node:test/reporters'

/** Only detects a hang. */
const FILE_TIMEOUT_MS = 900_000

const [slots, ...files] = process.argv.slice(2)
if (files.length === 0) {
  console.error('usage: node run.mjs CONCURRENCY FILE...')
  process.exit(2)
}

// Every Node process would parse these certificates as it starts, and the tests connect only to loopback.
delete process.env.NODE_EXTRA_CA_CERTS

// The `timeout` of `run` applies to each test, so it would not end a file that leaves a socket or a timer open.
subscribe('child_process', (message) => {
  const child = /** @type {{ process: import('node:child_process').ChildProcess }} */ (message).process
  const timer = setTimeout(() => {
    console.error(`${child.spawnargs.at(-1)} timed out after ${FILE_TIMEOUT_MS} ms`)
    child.kill('SIGKILL')
    // A process that the file started can still hold its pipes.
    for (const pipe of [child.stdout, child.stderr]) pipe?.destroy()
  }, FILE_TIMEOUT_MS)
  child.once('close', () => clearTimeout(timer))
})

const events = run({ files: [...new Set(files)], concurrency: Number(slots) })
events.on('test:fail', () => (process.exitCode = 1))
const printing = pipeline(events.pipe(new spec()), process.stdout, { end: false })

const report = process.env.JUNIT_REPORT
if (report) {
  mkdirSync(dirname(report), { recursive: true })
  const copy = events.pipe(new PassThrough({ objectMode: true }))
  await pipeline(copy.compose(junit), createWriteStream(report))
}
await printing
// A file that timed out, or a process that it started, can still hold a pipe to this one.
process.stdout.write('', () => process.exit())
