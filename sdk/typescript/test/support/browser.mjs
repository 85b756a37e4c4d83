// Chromium, driven by the Playwright of the dashboard's tests.

import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { createRequire } from 'node:module'
import { delimiter, join } from 'node:path'

import { repository } from './server.mjs'
import { DEADLINE_MS } from './wait.mjs'

/** Returns a blank page that lasts for the test `t`. */
export async function openPage(t) {
  const { chromium } = createRequire(join(repository, 'crates/dashboard/browser/'))('playwright-core')
  const executablePath = ['chromium-headless-shell', 'chromium']
    .flatMap((name) => process.env.PATH.split(delimiter).map((path) => join(path, name)))
    .find(existsSync)
  assert.ok(executablePath, 'neither chromium-headless-shell nor chromium is on PATH: see CONTRIBUTING.md')
  const browser = await chromium.launch({ executablePath, args: ['--disable-gpu'] })
  t.after(() => browser.close())
  const page = await browser.newPage()
  page.setDefaultTimeout(DEADLINE_MS)
  return page
}
