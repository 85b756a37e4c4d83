// Live refresh, the time zone, selecting all jobs, the theme toggle and keyboard shortcuts. Every page works without this script.
/* global document, location, history, matchMedia, getSelection, DOMParser, Element, HTMLElement, HTMLInputElement */

const root = document.documentElement
const REFRESH_TIMEOUT_MS = 30_000
const RECOVERY_INTERVAL_MS = 5_000

/**
 * Reads a preference, after writing `value` if there is one. Browsers can deny access to storage.
 * @param {() => Storage} storage
 * @param {string} name
 * @param {string} [value]
 */
function preference(storage, name, value) {
  try {
    if (value) storage().setItem(name, value)
    return storage().getItem(name)
  } catch {
    return value
  }
}

/** @param {Node} node */
function identity(node) {
  return node instanceof Element ? `${node.nodeName} ${node.getAttribute('data-key')}` : node.nodeName
}

/**
 * Updates `old` to match `fresh`, keeping its nodes, so that focus, scroll positions and typed text survive.
 * Rows are paired by `data-key`: a focused button must never come to act on another row.
 * @param {Node} old
 * @param {Node} fresh
 */
function morph(old, fresh) {
  if (old.isEqualNode(fresh)) return
  if (!(old instanceof Element && fresh instanceof Element)) {
    old.nodeValue = fresh.nodeValue
    return
  }
  // A stream's content comes from its own requests.
  if (old.id === 'stream') return
  for (const name of new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()])) {
    const value = fresh.getAttribute(name)
    if (name === 'open' || value === old.getAttribute(name)) continue
    if (value === null) old.removeAttribute(name)
    else old.setAttribute(name, value)
  }
  const unused = Map.groupBy(old.childNodes, identity)
  const children = [...fresh.childNodes].map(child => {
    const match = unused.get(identity(child))?.shift()
    if (match) morph(match, child)
    return match ?? child
  })
  for (const child of [...unused.values()].flat()) child.remove()
  children.forEach((child, index) => {
    if (old.childNodes[index] !== child) old.insertBefore(child, old.childNodes[index] ?? null)
  })
}

/** @param {HTMLElement} page */
async function refresh(page) {
  const response = await fetch(location.href, { signal: AbortSignal.timeout(REFRESH_TIMEOUT_MS) })
  const fresh = new DOMParser().parseFromString(await response.text(), 'text/html').getElementById('page')
  if (!response.ok || response.redirected || !fresh) throw new Error(`HTTP ${response.status}`)
  // Selected rows must not move or leave the page.
  if (getSelection()?.isCollapsed === false || page.querySelector('.selection :checked')) return
  const focused = document.activeElement
  morph(page, fresh)
  document.dispatchEvent(new Event('refreshed'))
  // Moving a row blurs it.
  if (focused instanceof HTMLElement && focused !== document.activeElement) {
    const target = focused.isConnected ? focused : document.getElementById('main')
    target?.focus({ preventScroll: true })
  }
}

/** Tells the server the browser's time zone. Returns whether this page was rendered in another. */
function shareZone() {
  const zone = Intl.DateTimeFormat().resolvedOptions().timeZone
  if (zone === root.dataset.zone) return false
  document.cookie = `millpond_zone=${zone}; path=${root.dataset.home}; max-age=31536000; samesite=lax`
  return true
}

function isLive() {
  return !document.hidden && find('#live')?.ariaPressed === 'true'
}

function startRefreshing() {
  const hasOtherZone = shareZone()
  const [page, toggle, stale] = ['page', 'live', 'stale'].map(id => document.getElementById(id))
  if (!page || !toggle || !stale) return
  const interval = Number(page.dataset.refresh) * 1000
  toggle.hidden = !interval
  toggle.ariaPressed = preference(() => sessionStorage, 'live') ?? 'true'
  toggle.addEventListener('click', () => {
    toggle.ariaPressed = preference(() => sessionStorage, 'live', String(toggle.ariaPressed !== 'true')) ?? null
  })
  const tick = async () => {
    if (isLive()) {
      stale.hidden = await refresh(page).then(() => true, () => false)
    }
    setTimeout(tick, interval)
  }
  if (interval) setTimeout(tick, hasOtherZone ? 0 : interval)
}

/** Reloads a page that failed during an outage. The result of a form is never reloaded, which would submit it again. */
function awaitRecovery() {
  const notice = document.getElementById('unavailable')
  if (!notice || /\/ui\/(actions\/|sign-)/.test(location.pathname)) return
  notice.hidden = false
  setTimeout(async () => {
    const response = await fetch(location.href, { signal: AbortSignal.timeout(REFRESH_TIMEOUT_MS) }).catch(() => {})
    if (response && response.status < 500) location.reload()
    else awaitRecovery()
  }, RECOVERY_INTERVAL_MS)
}

/** Gives the page that shows a refused action its own address, so that a refresh or a reload does not repeat the action. */
function leaveRefusedAction() {
  const address = document.getElementById('refusal')?.dataset.address
  if (address) history.replaceState(null, '', address)
}

/** @param {number} step */
function focusRow(step) {
  const rows = [...document.querySelectorAll('tbody tr, .rows > li')].filter(row => row.querySelector('a'))
  const current = rows.findIndex(row => row.contains(document.activeElement))
  rows[Math.max(current + step, 0)]?.querySelector('a')?.focus()
}

/** @param {string} selector */
function find(selector) {
  const element = document.querySelector(selector)
  return element instanceof HTMLElement ? element : undefined
}

/** @type {Record<string, () => void>} */
const SHORTCUTS = {
  '/': () => find('input[type=search]')?.focus(),
  '?': () => find('#shortcuts')?.togglePopover(),
  j: () => focusRow(1),
  k: () => focusRow(-1)
}

let previousKey = ''
document.addEventListener('keydown', event => {
  const isTyping = event.target instanceof Element && event.target.matches('input, textarea, select')
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return
  if (event.key === 'Escape') find('.menu[open]')?.removeAttribute('open')
  if (previousKey === 'g' && /^[a-z]$/.test(event.key)) {
    find(`[data-go=${event.key}]`)?.click()
  } else if (Object.hasOwn(SHORTCUTS, event.key)) {
    event.preventDefault()
    SHORTCUTS[event.key]?.()
  }
  previousKey = event.key
})

document.addEventListener('click', ({ target }) => {
  if (!(target instanceof Element)) return
  if (!target.closest('.menu')) find('.menu[open]')?.removeAttribute('open')
  if (target.id === 'select-all' && target instanceof HTMLInputElement) {
    for (const box of document.getElementsByName('jobs')) {
      if (box instanceof HTMLInputElement) box.checked = target.checked
    }
  }
  if (target.id === 'theme') {
    const isDark = root.dataset.theme ? root.dataset.theme === 'dark' : matchMedia('(prefers-color-scheme: dark)').matches
    root.dataset.theme = preference(() => localStorage, 'theme', isDark ? 'light' : 'dark') ?? ''
  }
})

document.addEventListener('DOMContentLoaded', leaveRefusedAction)
document.addEventListener('DOMContentLoaded', startRefreshing)
document.addEventListener('DOMContentLoaded', awaitRecovery)

// This runs before the first paint, so the page never flashes in the other theme.
root.dataset.theme = preference(() => localStorage, 'theme') ?? ''

// A copied or reloaded URL must not repeat the notice of an action.
const address = new URL(location.href)
if (address.searchParams.has('done')) {
  for (const name of ['done', 'count', 'skipped']) address.searchParams.delete(name)
  history.replaceState(null, '', address.href.replaceAll('%2F', '/'))
}
