// Reads the built site in Chromium. Any request to another origin is refused, and fails its test.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { existsSync, readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { delimiter, join } from 'node:path'
import { after, test } from 'node:test'

import { chromium } from 'playwright-core'
import sirv from 'sirv'

import { DEADLINE_MS, eventually } from '../../sdk/typescript/test/support/wait.mjs'
import { HTML } from './site.mjs'

const DESKTOP = { viewport: { width: 1280, height: 800 } }
const PHONE = { viewport: { width: 360, height: 740 }, isMobile: true }
const EMPTY_INDEX = { ...JSON.parse(readFileSync(join(HTML, 'search.json'), 'utf8')), items: [] }

const executablePath = ['chromium-headless-shell', 'chromium']
  .flatMap((name) => process.env.PATH.split(delimiter).map((path) => join(path, name)))
  .find(existsSync)
assert.ok(executablePath, 'neither chromium-headless-shell nor chromium is on PATH: see CONTRIBUTING.md')
const browser = await chromium.launch({ executablePath, args: ['--disable-gpu'] })

// Below a path, as on GitHub Pages without a domain of its own.
const PREFIX = '/manual'
const serve = sirv(HTML, { dev: true })
const server = createServer((request, response) => {
  if (!request.url.startsWith(`${PREFIX}/`)) return response.writeHead(404).end()
  request.url = request.url.slice(PREFIX.length)
  serve(request, response)
})
await once(server.listen(0, '127.0.0.1'), 'listening')
const origin = `http://127.0.0.1:${server.address().port}`

after(async () => {
  await browser.close()
  server.close().closeAllConnections()
})

/** Opens a page in a new profile. The test fails if a script throws, or a file is missing or from elsewhere. */
async function open(t, address, { device = DESKTOP, searches = false } = {}) {
  const context = await browser.newContext({ ...device, baseURL: `${origin}${PREFIX}/` })
  context.setDefaultTimeout(DEADLINE_MS)
  const problems = []
  await context.route(
    (url) => url.origin !== origin,
    (route) => {
      problems.push(`requested ${route.request().url()}`)
      return route.abort()
    }
  )
  // Every page indexes the whole manual in the background, which would take most of these tests' time.
  if (!searches) await context.route('**/search.json', (route) => route.fulfill({ json: EMPTY_INDEX }))
  context.on('response', (response) => response.status() >= 400 && problems.push(`missing ${response.url()}`))
  context.on('weberror', (failure) => problems.push(failure.error().message))
  t.after(async () => {
    await context.close()
    assert.deepEqual(problems, [])
  })
  const page = await context.newPage()
  await page.goto(address)
  return page
}

test('the navigation has the parts of the contents', async (t) => {
  const page = await open(t, './')
  const tabs = page.locator('.md-tabs').getByRole('link')
  const parts = ['Contents', 'Start', 'Concepts', 'Guides', 'Operations', 'Reference', 'Appendices']
  assert.deepEqual(await tabs.allInnerTexts(), parts)
  await tabs.getByText('Guides').click()
  await page.locator('.md-sidebar--primary').getByRole('link', { name: 'Cancel jobs' }).click()
  await page.getByRole('heading', { level: 1, name: 'Cancel jobs' }).waitFor()
})

test('search puts a guide first, finds an option of each SDK, and leads to its page', async (t) => {
  const page = await open(t, 'guides/run-jobs/', { searches: true })
  await page.locator('.md-search__button').click()
  const dialog = page.getByRole('dialog', { name: 'Search' })
  const result = (option) => dialog.locator('a', { hasText: option }).first()
  /** The results of the previous query stay until the new ones arrive, and get the new query in their addresses. */
  async function search(word, expected, isRight) {
    await dialog.getByRole('combobox').fill(word)
    const results = dialog.locator(`a[href*="?h=${word}"]`)
    await eventually(`${expected} in the results for ${word}`, async () => {
      const addresses = await results.evaluateAll((links) => links.map((link) => link.href))
      return isRight(addresses.map((address) => new URL(address)))
    })
  }
  for (const [word, guide] of [
    ['retry', 'retry-with-backoff'],
    ['schedule', 'schedule-jobs'],
    ['cancel', 'cancel-jobs'],
    ['priority', 'set-priorities']
  ]) {
    await search(word, `only guides precede ${guide}`, (addresses) => {
      const before = addresses.slice(
        0,
        addresses.findIndex((each) => each.pathname === `${PREFIX}/guides/${guide}/`) + 1
      )
      return before.length > 0 && before.every(({ pathname }) => pathname.startsWith(`${PREFIX}/guides/`))
    })
  }
  await search('retry_limit', 'the option is first', ([first]) => /\/api\/python\/.*\.retry_limit$/.test(first?.href))
  for (const option of ['cron', 'retry_factor_permille', 'deleteFailedAfterMs']) {
    await dialog.getByRole('combobox').fill(option)
    await result(option).waitFor()
  }
  await result('deleteFailedAfterMs').click()
  await page.locator('article', { hasText: 'deleteFailedAfterMs' }).waitFor()
})

test('the switch of language folds the examples in the other one, and is remembered', async (t) => {
  const page = await open(t, 'guides/cancel-jobs/')
  const menu = page.getByLabel('Language of the examples')
  const shown = () =>
    Promise.all(['.only-typescript', '.only-python'].map((examples) => page.locator(examples).first().isVisible()))
  assert.deepEqual(await shown(), [true, false])
  await menu.selectOption('Python')
  assert.deepEqual(await shown(), [false, true])

  await page.goto('guides/set-priorities/')
  assert.equal(await menu.inputValue(), 'python')
  assert.deepEqual(await shown(), [false, true])
  await page.locator('summary', { hasText: 'TypeScript' }).first().click()
  assert.deepEqual(await shown(), [true, true])

  for (const guide of ['get-started-with-node', 'mix-typescript-and-python']) {
    await page.goto(`guides/${guide}/`)
    assert.ok(await page.locator('.language-ts').first().isVisible(), guide)
  }
})

test('a diagram is drawn', async (t) => {
  const page = await open(t, 'concepts/job-statuses/')
  const diagram = page.locator('.diagram > svg')
  assert.ok(await diagram.getByText('deferred', { exact: true }).isVisible())
  const { width, height } = await diagram.boundingBox()
  assert.ok(width > 300 && height > 200, `${width} by ${height}`)
  assert.doesNotMatch(await page.locator('article').innerText(), /stateDiagram/)
})

test('each kind of page fits a phone, with the menu, the switch and search in reach', async (t) => {
  const page = await open(t, './', { device: PHONE })
  for (const address of [
    './',
    'concepts/processes/',
    'guides/cancel-jobs/',
    'guides/use-the-dashboard/',
    'reference/tasks/',
    'errors/idempotency-key-reused/',
    'api/typescript/millpond/classes/Millpond/',
    'api/python/millpond/Millpond/',
    'api/http/limits/'
  ]) {
    await page.goto(address)
    const width = await page.locator('html').evaluate((root) => root.scrollWidth)
    assert.ok(width <= PHONE.viewport.width, `${address} is ${width} px wide`)
  }
  const header = page.getByRole('banner')
  for (const [role, name] of [
    ['button', 'Navigation'],
    ['combobox', 'Language'],
    ['button', 'Search']
  ]) {
    const { x, width } = await header.getByRole(role, { name }).boundingBox()
    assert.ok(x >= 0 && x + width <= PHONE.viewport.width, name)
  }
})
