// The faults of the proxy between a worker and its server. The newest fault that matches a request applies.

const hasVerb = (request, verb) => request.verbs.includes(verb)
const isWatchAfterNotice = ({ body }) => /"cancellations_after":[1-9]/.test(body)

/** The kinds of request that are not just a verb. */
const KINDS = {
  any: () => true,
  combine: ({ url }) => url.endsWith('/jobs:combine'),
  /** Includes a fetch that carries completions. */
  complete: (request) => hasVerb(request, 'complete') || request.body.includes('"complete":['),
  /** A fetch that has leased a job, which only its response shows. */
  delivery: (request, response) => hasVerb(request, 'fetch') && response.includes('"lease_generation"'),
  large: ({ body }) => body.length > 10_000,
  'list of steps': ({ url }) => /\/steps(\?|$)/.test(url),
  'list of parents': ({ url }) => url.includes('/parents'),
  'addition to a batch': ({ url }) => url.endsWith(':add'),
  'long poll': (request) => hasVerb(request, 'fetch') && request.body.includes('"wait":"20s"'),
  'numbered fetch': ({ body }) => body.includes('"fetch_number":'),
  'watch with stopping': (request) => isWatchAfterNotice(request) && request.body.includes('"stopping":'),
  'watch without stopping': (request) => isWatchAfterNotice(request) && !request.body.includes('"stopping":')
}

export function matches(kind, request, response) {
  return KINDS[kind]?.(request, response) ?? hasVerb(request, kind)
}

export class Faults {
  #active = []

  constructor(proxy) {
    proxy.refuse = (request) => responseOf(this.#take('refuse', request), proxy.url)
    proxy.drop = (request, response) => this.#take('drop', request, response)
    proxy.delay = (request, response) => this.#take('delay', request, response)
  }

  /** Whether every fault has occurred: each effect of a list, or a lasting one at least once. */
  get haveOccurred() {
    return this.#active.every(({ isOptional, count, effects }) => isOptional || count >= effects.length)
  }

  /** `effects` are the proxy hook's results for successive requests. If the fault `lasts`, they repeat. */
  add(hook, kind, effects, { lasts = false, isOptional = false, onEnd } = {}) {
    this.#active.push({ hook, kind, effects, lasts, isOptional, onEnd, count: 0 })
  }

  clear() {
    for (const { onEnd } of this.#active.splice(0)) onEnd?.()
  }

  toString() {
    return this.#active.map(({ hook, kind, count, effects }) => `${hook} ${kind} ${count}/${effects.length}`).join(', ')
  }

  #take(hook, request, response) {
    const applies = (fault) => fault.hook === hook && (fault.lasts || fault.count < fault.effects.length)
    const fault = this.#active.findLast((fault) => applies(fault) && matches(fault.kind, request, response))
    return fault?.effects[fault.count++ % fault.effects.length]
  }
}

/** A number is an HTML page with that status, an object is a JSON error, and `hang` is no response. */
function responseOf(effect, proxyUrl) {
  if (effect === 'hang') return new Promise(() => {})
  if (typeof effect === 'object') return { status: effect.status, body: JSON.stringify(effect) }
  if (effect >= 300 && effect < 400) return { status: effect, headers: { location: `${proxyUrl}/login` } }
  return effect
}
