// Runs one test file, without the tests that further arguments name, and prints its output. Appends a line of JSON to the
// report for each test: [name, outcome, cause].

import { appendFileSync } from 'node:fs'
import { pipeline } from 'node:stream/promises'
import { run } from 'node:test'
import { spec } from 'node:test/reporters'

const [file, report, ...leftOut] = process.argv.slice(2)
const enclosing = []

function record({ name, nesting, skip, details }, outcome) {
  const { error } = details
  // Its failed tests have their own lines.
  if (error?.failureType === 'subtestsFailed') return
  const isProcess = nesting === 0 && name.endsWith(file)
  if (!error && (isProcess || details.type === 'suite')) return
  const fullName = isProcess ? '(file)' : [...enclosing.slice(0, nesting), name].join(' > ')
  const cause = error ? String(error.cause?.message ?? error.message) : ''
  appendFileSync(report, `${JSON.stringify([fullName, skip ? 'skipped' : outcome, cause])}\n`)
}

// Node joins the names of a suite and its test with a space.
const testSkipPatterns = leftOut.map((name) => new RegExp(`^${RegExp.escape(name.replaceAll(' > ', ' '))}$`))
const events = run({ files: [file], testSkipPatterns })
events.on('test:start', ({ name, nesting }) => (enclosing[nesting] = name))
events.on('test:pass', (test) => record(test, 'passed'))
events.on('test:fail', (test) => record(test, 'failed'))
await pipeline(events, new spec(), process.stdout, { end: false })
