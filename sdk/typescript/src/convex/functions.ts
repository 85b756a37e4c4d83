/** Turns a bundle's exports into pool functions. This is the only module that uses internals of `convex`. */

import { messageOf } from '../base/errors.js'
import type { PoolFunction } from '../workpool/index.js'
import { NonRetryableError } from '../workpool/queue.js'
import { cronWarning, type Cron, type CronSchedule } from './crons.js'
import { contextWarnings, explainFailure, withStubs, type Handler } from './unsupported.js'
import { mismatch, type Validator } from './validate.js'
import { fullName, unsupported, type Convex } from './values.js'

const TESTED_VERSION = '1.51.0'
const KINDS = { isQuery: 'query', isMutation: 'mutation', isAction: 'action' } as const
const UNSUPPORTED = { isRouter: 'HTTP routes', isHttp: 'HTTP actions' }

/** The exports of a bundle. */
export interface Bundle extends Convex {
  version: string
  /** Each module's path and exports. */
  modules: [string, Record<string, unknown>][]
}

/** What Convex's function builders return. */
interface Registered {
  _handler: (ctx: unknown, args: unknown) => unknown
  exportArgs(): string
  exportReturns(): string
}

/** What `cronJobs()` returns. */
interface Crons {
  crons: Record<string, { name: string; args: [unknown]; schedule: CronSchedule }>
}

export interface Project {
  functions: Record<string, PoolFunction>
  crons: Cron[]
  warnings: string[]
}

/** `hasDatabase` says whether `ctx.sql` is available. */
export function register(bundle: Bundle, hasDatabase = false): Project {
  const handlers: Handler[] = []
  const functions: Record<string, PoolFunction> = {}
  const warnings: string[] = []
  if (minorOf(bundle.version) !== minorOf(TESTED_VERSION)) {
    warnings.push(`convex ${bundle.version} is untested; Millpond uses internals of convex ${TESTED_VERSION}`)
  }
  for (const [path, exports] of bundle.modules) {
    for (const [key, value] of Object.entries(exports)) {
      const name = `${path}:${key}`
      const feature = marked(value, UNSUPPORTED)
      if (feature) warnings.push(`${name} does not run: ${feature} are not supported`)
      const kind = marked(value, KINDS)
      if (!kind) continue
      try {
        functions[name] = { kind, handler: validated(name, value as Registered, bundle) }
        handlers.push({ name, kind, source: String((value as Registered)._handler) })
      } catch (cause) {
        throw new Error(`${name}: ${messageOf(cause)}`, { cause })
      }
    }
  }
  warnings.push(...contextWarnings(handlers, hasDatabase))
  return { functions, crons: declaredCrons(bundle, functions, warnings), warnings }
}

/** Returns the cron jobs that can run, and adds a warning for each of the others. */
function declaredCrons({ modules }: Bundle, functions: Project['functions'], warnings: string[]): Cron[] {
  const isCrons = (value: unknown): value is Crons => marked(value, { isCrons: true }) === true
  const declared = modules.find(([path]) => path === 'crons')?.[1].default
  for (const [path, exports] of modules) {
    for (const [key, value] of Object.entries(exports)) {
      if (isCrons(value) && value !== declared)
        warnings.push(`${path}:${key} does not run: cron jobs must be the default export of convex/crons.ts`)
    }
  }
  if (!isCrons(declared)) return []
  return Object.entries(declared.crons).flatMap(([identifier, { name, args, schedule }]) => {
    const fn = fullName(name)
    const kind = functions[fn]?.kind
    if (kind === 'mutation' || kind === 'action') return [{ identifier, schedule, kind, fn, args: args[0] }]
    warnings.push(cronWarning(identifier, `the function ${fn} ${kind ? 'is a query' : 'does not exist'}`))
    return []
  })
}

/** Returns the meaning of the first marker that is set on an export. */
function marked<T>(value: unknown, markers: Record<string, T>): T | undefined {
  return Object.entries(markers).find(([key]) => (value as Record<string, unknown> | null)?.[key] === true)?.[1]
}

function validated(name: string, registered: Registered, convex: Convex): PoolFunction['handler'] {
  if (typeof registered._handler !== 'function') {
    throw new Error(`this version of convex is not supported; install convex@${TESTED_VERSION}`)
  }
  const parse = (json: string) =>
    JSON.parse(json, (_key, part: Validator | null) =>
      part?.type === 'literal' ? { ...part, value: convex.jsonToConvex(part.value) } : part
    ) as Validator | null
  const args = parse(registered.exportArgs())
  const returns = parse(registered.exportReturns())

  return async (ctx, values: unknown) => {
    const badArgument = args && mismatch(args, values, 'args')
    if (badArgument) throw new TypeError(`invalid arguments for ${name}: ${badArgument}`)
    let result: unknown
    try {
      result = (await registered._handler(withStubs(ctx), values)) ?? null
    } catch (error) {
      throw explainFailure(error)
    }
    const badResult = unsupported(convex, result, 'result') ?? (returns && mismatch(returns, result, 'result'))
    if (badResult) throw new NonRetryableError(`invalid result from ${name}: ${badResult}`)
    return result
  }
}

function minorOf(version: string): string {
  return version.split('.', 2).join('.')
}
