// Fills a server through its API, and times pages of its dashboard.

import { spread } from './measure.mjs'

export const RENDERS = 11

/** Calls `work` with each number below `count`, eight at a time. */
export async function each(count, work) {
  let next = 0
  const worker = async () => {
    while (next < count) await work(next++)
  }
  await Promise.all(Array.from({ length: 8 }, worker))
}

export function clientOf(server) {
  async function post(path, body) {
    const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
    const response = await fetch(`${server.url}/v1/${path}`, init)
    if (!response.ok) throw new Error(`${path}: ${await response.text()}`)
    return response.json()
  }

  /** Returns the milliseconds that a page takes, including a redirect to it. */
  async function render(path) {
    const began = performance.now()
    const response = await fetch(server.url + path)
    const html = await response.text()
    if (!response.ok || html.includes('role="alert"')) throw new Error(`${path} returned ${response.status}: ${html}`)
    return performance.now() - began
  }

  /** Each page is a path, or a function that returns one for the number of the render. */
  async function printTimes(title, pages) {
    console.log(`${title}. Milliseconds per page: first; median (range) of ${RENDERS} more`)
    for (const [name, path] of Object.entries(pages)) {
      const times = []
      for (let count = 0; count <= RENDERS; count++) times.push(await render(path.call?.(null, count) ?? path))
      console.log(`${name}: ${times[0].toFixed(0)}; ${spread(times.slice(1))}`)
    }
  }
  return { post, render, printTimes }
}
