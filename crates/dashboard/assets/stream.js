// The live stream on a job's page. It is served after dashboard.js, in one file. Chunks only ever become text nodes.
/* global document, location, HTMLElement, REFRESH_TIMEOUT_MS, RECOVERY_INTERVAL_MS, find, isLive */

const STREAM_INTERVAL_MS = 250

/**
 * @typedef {{ id: string } & (
 *   | { type: 'chunk', data: string, source: string }
 *   | { type: 'discard', sources?: string[], all?: boolean }
 *   | { type: 'gap', reason: string, source: string }
 *   | { type: 'state' | 'position' | 'progress' | 'result' }
 * )} JobEvent
 * @typedef {{ events?: JobEvent[], done?: boolean, error?: object }} JobNews
 */

/**
 * Appends a string to the text before it, and any other value as a line of JSON.
 * @param {HTMLElement} view
 * @param {{ data: string, source: string }} chunk
 */
function appendChunk(view, { data, source }) {
  const isString = data.startsWith('"')
  const [tag, text] = isString ? ['span', JSON.parse(data)] : ['div', `${data}\n`]
  const last = view.lastElementChild
  const continues = last instanceof HTMLElement && last.localName === tag && last.dataset.source === source
  const part = continues ? last : view.appendChild(document.createElement(tag))
  part.dataset.source = source
  part.append(text)
}

/**
 * @param {HTMLElement} view
 * @param {JobEvent} event
 */
function showEvent(view, event) {
  if (event.type === 'chunk') {
    appendChunk(view, event)
  } else if (event.type === 'discard') {
    const sources = new Set(event.sources)
    for (const part of [...view.children]) {
      if (event.all || sources.has(part.getAttribute('data-source') ?? '')) part.remove()
    }
  } else if (event.type === 'gap') {
    const note = view.appendChild(document.createElement('p'))
    note.dataset.source = event.source
    note.textContent = event.reason === 'limit' ? 'The stream is full. Later chunks were dropped.' : 'Chunks were dropped here.'
  }
}

/**
 * Returns the events after a cursor, or `undefined` if the request fails. The page's own refresh reports an outage.
 * @param {HTMLElement} view
 * @param {string} after
 * @returns {Promise<JobNews | undefined>}
 */
async function pollStream(view, after) {
  const url = new URL(view.dataset.url ?? '', location.href)
  url.searchParams.set('after', after)
  try {
    const response = await fetch(url, { redirect: 'error', signal: AbortSignal.timeout(REFRESH_TIMEOUT_MS) })
    return response.ok ? ((await response.json()) ?? {}) : undefined
  } catch {
    return undefined
  }
}

/** Fills the page's stream, if it has a new one, until that leaves the page. */
async function followStream() {
  const view = find('#stream:not([data-followed])')
  if (!view) return
  view.dataset.followed = ''
  view.replaceChildren()
  let after = ''
  // A paused page still loads the chunks that the job had when it was rendered.
  let backlog = Number(view.dataset.count)
  const isWanted = () => backlog > 0 || isLive()
  while (view.isConnected) {
    let delay = STREAM_INTERVAL_MS
    if (isWanted()) {
      const news = await pollStream(view, after)
      if (news && isWanted()) {
        const events = news.events ?? []
        for (const event of events) showEvent(view, event)
        // Layout is slow with a text node for each chunk.
        view.normalize()
        after = events.at(-1)?.id ?? after
        backlog = events.length ? backlog - events.filter(event => event.type === 'chunk').length : 0
      }
      // A job that has ended can be retried.
      if (!news || news.done || news.error) delay = RECOVERY_INTERVAL_MS
    }
    await new Promise(resolve => setTimeout(resolve, delay))
  }
}

document.addEventListener('DOMContentLoaded', followStream)
document.addEventListener('refreshed', followStream)
