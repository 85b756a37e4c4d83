// The order of the folders in src/. A module imports only from its own row and earlier ones, types included. The entry
// points, at the top of src/, come last.
const ROWS = [
  'base',
  'wire',
  'codec',
  'tracing',
  'attached',
  'http',
  'follow',
  'send',
  'transactions',
  'worker',
  'queues',
  'tasks',
  'edge',
  'pg-boss',
  'workpool',
  'app|convex',
  'import'
]
const within = (rows) => `^src/(${rows.join('|')})/`

export default {
  forbidden: [
    { name: 'no-circle', from: {}, to: { circular: true } },
    { name: 'unlisted-folder', from: {}, to: { path: '^src/.+/', pathNot: within(ROWS) } },
    // The step runner reaches each set of rules only through `StepRules`, and one module chooses between them.
    ...['^src/worker/steps/inferred/', '^src/worker/steps/strict/'].flatMap((rules) => [
      { name: 'step-rules', from: { pathNot: [rules, '^src/worker/steps/handler-steps\\.ts$'] }, to: { path: rules } },
      { name: 'step-rule-parts', from: { pathNot: rules }, to: { path: rules, pathNot: `${rules}rules\\.ts$` } }
    ]),
    ...ROWS.map((row, index) => ({
      name: 'folder-order',
      from: { path: within([row]) },
      to: { pathNot: within(ROWS.slice(0, index + 1)) }
    }))
  ].map((rule) => ({ ...rule, severity: 'error' })),
  options: { includeOnly: '^src/', tsPreCompilationDeps: true }
}
