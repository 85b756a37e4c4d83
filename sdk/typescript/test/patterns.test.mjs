// The patterns that meet users' text. A quadratic one would need hours for these inputs, so a timeout only detects a hang.

import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { runInNewContext } from 'node:vm'

import { isOptional } from '../dist/app/config/bindings.js'
import { readSecrets } from '../dist/app/secrets.js'
import { parseInterval } from '../dist/pg-boss/interval.js'
import { temporaryDirectory } from './support/server.mjs'
import { DEADLINE_MS } from './support/wait.mjs'

const long = (character) => character.repeat(4_000_000)
/** Unlike a test's timeout, that of `vm` interrupts a pattern. */
const withTimeout = (run) => runInNewContext('run()', { run }, { timeout: DEADLINE_MS })

test('a test for a binding is found after inlined data', () => {
  const code = `const wasm = "${long('A')}";\nconst cache = env.CACHE;\nif (cache) env.KV.get(wasm);`
  assert.deepEqual(
    withTimeout(() => ['CACHE', 'KV'].map((name) => isOptional(code, name))),
    [true, false]
  )
})

test('a long run of digits is not an interval', () => {
  for (const text of [`P${long('1')}x`, `P1-1-1T1:1:${long('1')}x`])
    assert.equal(
      withTimeout(() => parseInterval(text)),
      undefined
    )
})

test('a long line that is not a secret gets a warning', async () => {
  const file = join(temporaryDirectory(), '.dev.vars')
  writeFileSync(file, `!${long(' ')}!`)
  assert.deepEqual((await readSecrets(file)).warnings, [`${file}:1: this line is ignored, expected NAME=VALUE`])
})
