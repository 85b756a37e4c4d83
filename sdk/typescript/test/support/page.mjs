// Reads the examples of a Markdown page, and compares output with what the page shows.

import assert from 'node:assert/strict'

/** Returns the page's code blocks in one language. There must be at least one. */
export function blocks(page, language) {
  const found = [...page.matchAll(/^```(\w*)\n(.*?)^```$/gms)].filter(([, name]) => name === language)
  assert.ok(found.length > 0, `the page has no ${language} block`)
  return found.map(([, , code]) => code)
}

/** Asserts that the lines of `shown` appear in `output`, in that order. `…` matches any text. */
export function assertShown(shown, output) {
  let lines = output.split('\n')
  for (const line of shown.trimEnd().split('\n')) {
    const parts = line.split('…').map((part) => part.replace(/[$()*+.?[\\\]^{|}]/g, '\\$&'))
    const pattern = new RegExp(`^${parts.join('.*')}\\s*$`)
    const index = lines.findIndex((candidate) => pattern.test(candidate))
    assert.ok(index >= 0, `${JSON.stringify(line)} is missing or out of order in:\n${output}`)
    lines = lines.slice(index + 1)
  }
}
