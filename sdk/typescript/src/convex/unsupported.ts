/**
 * Reports the parts of Convex that Millpond lacks. The checks at load read source text, so they only warn: the
 * project's other functions still run, and a use that they miss fails when it is called.
 */

import { ABSENT_MEMBERS, refuse, type AbsentMember } from '../workpool/absent.js'
import type { FunctionKind } from '../workpool/index.js'
import { NonRetryableError } from '../workpool/queue.js'

const COMPONENTS =
  'Convex components are not supported; instead of Workpool or ActionRetrier, use Queue from notusbase-modules/queue'
const REMEDIES = {
  ...ABSENT_MEMBERS,
  vectorSearch: 'there is no document database; on PostgreSQL, use ctx.sql in a query',
  meta: 'pass what the function needs as arguments'
}

/** The errors that these features cause outside Convex's backend, and what to report instead. */
const FAILURES: [RegExp, string][] = [
  [/are being used outside of a Convex backend/, `this call needs Convex's backend. ${COMPONENTS}`],
  [/^Expected function reference .* but received (reference|function handle) /, COMPONENTS],
  // These two stay undefined on `ctx`, because libraries test for them.
  [/\bvectorSearch\d* is not a function/, `ctx.vectorSearch is not available in Millpond: ${REMEDIES.vectorSearch}`],
  [
    /undefined \(reading 'get((Function|Deployment|Request)Metadata|TransactionMetrics|SnapshotTs)'\)/,
    `ctx.meta is not available in Millpond: ${REMEDIES.meta}`
  ]
]

const API_IMPORT = /^[^\S\r\n]*(?:import|export)\s*(\{[^}]*\}|\*\s*as\s+\w+)\s*from\s*['"][^'"]*_generated\/api\b/gm
const FIRST_PARAMETER = /^(?:async\b\s*)?(?:([\w$]+)\s*=>|[\w$\s]*\(\s*(?:([\w$]+)|\{([^}]*)\}))/
/** Comments and quoted strings. Template literals can contain code, so they are matched only to be kept. */
const NOT_CODE = /(`(?:\\[^]|[^\\`])*`)|"(?:\\.|[^\\"\n])*"|'(?:\\.|[^\\'\n])*'|\/\/.*|\/\*[^]*?\*\//g

export interface Handler {
  name: string
  kind: FunctionKind
  source: string
}

/**
 * Returns `ctx` with a `db`, `auth` and `storage` whose methods throw. They are plain properties, as in Convex,
 * because wrappers copy `ctx`: a getter that throws would be lost in the copy, or would fail it.
 */
export function withStubs(ctx: object): object {
  const reads = ['get', 'query', 'normalizeId', 'table']
  const writes = ['insert', 'patch', 'replace', 'delete']
  return {
    ...ctx,
    db: { ...stub('db', [...reads, ...writes]), system: stub('db', reads), vars: {} },
    auth: stub('auth', ['getUserIdentity', 'signJwt']),
    storage: stub('storage', ['get', 'getUrl', 'getMetadata', 'generateUploadUrl', 'store', 'delete'])
  }
}

function stub(member: AbsentMember, methods: string[]): object {
  const unavailable = () => refuse(member)
  return Object.fromEntries(methods.map((method) => [method, unavailable]))
}

/** Returns a `NonRetryableError` for the error of a missing feature, and any other error unchanged. */
export function explainFailure(error: unknown): unknown {
  const known = error instanceof Error && FAILURES.find(([pattern]) => pattern.test(error.message))
  return known ? new NonRetryableError(known[1], { cause: error }) : error
}

/** Returns a warning if a module imports `components` from `_generated/api`. */
export function componentWarning(source: string): string | undefined {
  const imports = [...source.matchAll(API_IMPORT)].some(([, names = '']) =>
    names.startsWith('*') ? source.includes(`${names.split(/\s/).at(-1)}.components`) : /\bcomponents\b/.test(names)
  )
  return imports ? `the functions that use this import of components will fail: ${COMPONENTS}` : undefined
}

/** Returns one warning for each missing member of `ctx`, with the functions whose handlers use it. */
export function contextWarnings(handlers: Handler[], hasDatabase: boolean): string[] {
  const users = new Map<string, string[]>()
  for (const { name, kind, source } of handlers) {
    const remedies: Record<string, string> = { ...REMEDIES }
    if (kind === 'query') remedies.scheduler = 'a query cannot schedule; use a mutation or an action'
    if (kind === 'action') remedies.sql = 'an action has none; call ctx.runQuery or ctx.runMutation'
    else if (!hasDatabase) remedies.sql = 'it needs a server on PostgreSQL, and --database-url'
    const used = membersUsed(source)
    for (const [member, remedy] of Object.entries(remedies)) {
      const problem = `ctx.${member}: ${remedy}`
      if (used.has(member)) users.set(problem, [...(users.get(problem) ?? []), name])
    }
  }
  return [...users].map(([problem, names]) => `${names.join(', ')} will fail on using ${problem}`)
}

/** Returns the members that a function reads from its first parameter, directly or by destructuring. */
function membersUsed(source: string): Set<string> {
  const code = source.replace(NOT_CODE, '$1')
  const [, bare, named, pattern] = FIRST_PARAMETER.exec(code) ?? []
  const ctx = (bare ?? named)?.replaceAll('$', '\\$')
  const use = new RegExp(`(?<![\\w$.])${ctx}\\??\\.(\\w+)|\\{([^{}]*)\\}\\s*=\\s*${ctx}(?![\\w$.])`, 'g')
  const lists = ctx ? [...code.matchAll(use)].map(([, member, members]) => member ?? members) : [pattern]
  return new Set(lists.flatMap((list) => list?.split(',').map((key) => key.replace(/[:=][^]*/, '').trim()) ?? []))
}
