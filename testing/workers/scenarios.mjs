// Under the same fault, every worker runs a job the same number of times and leaves it in the same state.
// README.md describes the fields, and runner/actions.mjs the actions.

const problem = (status, code, fields) => ({ status, code, effect: 'none', ...fields })
const unknownField = (field) => problem(400, 'unknown_field', { field })
const NO_ROUTE = problem(404, 'not_found')
const STORAGE_DOWN = problem(503, 'storage_unavailable', { retryable: true })
const INTERNAL = problem(500, 'internal', { effect: 'unknown' })
/** An API gateway's JSON error, which unlike the server's has no `effect`. */
const GATEWAY_ERROR = { status: 403, code: 'forbidden' }
const JSON_PAGE = { status: 200, message: 'maintenance' }
/** The responses of a proxy that cannot reach its server, or does not know it yet. */
const PAGES = [503, 404, 401, 403, 302, 200, JSON_PAGE, GATEWAY_ERROR, 408, 429, 500, 522]
const LARGE = 'x'.repeat(20_000)

const COMPLETED = { state: 'completed', runs: 1, aborts: 0, failures: 0, retries: 0, output: 'done' }
const FAILED = { state: 'failed', runs: 1, aborts: 0, failures: 1, error: 'declined' }
const RELEASED = { state: 'created', runs: 1, failures: 0, retries: 0 }
const NOT_RUN = { ...RELEASED, runs: 0 }
const CANCELLED = { state: 'cancelled', runs: 1, aborts: 1 }

const NOTHING = /^$/
/** The counts that the Rust worker returns. */
const tally = ({ completed = 0, failed = 0, released = 0, lost = 0 }) =>
  new RegExp(`completed: ${completed}, failed: ${failed}, released: ${released}, lost: ${lost} `)
const NO_TROUBLE = /^(?!.*trouble)/s

const NO_STEPS = { workers: ['rust'], applies: false, because: "The Rust worker's handlers have no steps." }
const NO_COMBINE = { workers: ['python', 'rust'], applies: false, because: 'They send no `jobs:combine`.' }

const IDLE = [['start'], ['untilWaiting']]
/** The job `a` runs, and the worker waits for another. */
const running = (job, worker) => [['send', 'a', job], ['start', worker], ['untilRun', 'a'], ['untilWaiting']]
const runsToCompletion = (name) => [
  ['send', name],
  ['return', name]
]
/** The job stays leased even if its fetch times out. */
const DELAYED_DELIVERY = [
  ['holdResponses', 'delivery'],
  ['lack', 'abandon', 503]
]

const PROXY_STATUSES = [
  {
    name: "a completion is retried through a proxy's pages",
    script: [...running(), ['refuse', 'complete', PAGES], ['return', 'a']],
    jobs: { a: COMPLETED }
  },
  {
    name: "a failure is retried through a proxy's pages",
    script: [...running(), ['refuse', 'fail', PAGES], ['throw', 'a']],
    jobs: { a: FAILED }
  },
  {
    name: "a fetch is retried through a proxy's pages",
    script: [...IDLE, ['refuse', 'fetch', PAGES], ...runsToCompletion('a')],
    jobs: { a: COMPLETED }
  },
  {
    name: "a heartbeat is retried through a proxy's pages",
    script: [
      ['quickenHeartbeats'],
      ...running(),
      ['refuse', 'touch', PAGES],
      ['untilFaults'],
      ['untilHeartbeat', 'a'],
      ['return', 'a']
    ],
    jobs: { a: COMPLETED }
  },
  {
    name: "a report is retried through a proxy's pages",
    script: [...running(), ['refuse', 'report', PAGES], ['log', 'a', 'kept'], ['untilFaults'], ['return', 'a']],
    jobs: { a: { ...COMPLETED, logs: ['kept'] } }
  },
  {
    name: "a step is stored and replayed through a proxy's pages",
    script: [
      ...running({ retry_limit: 1 }),
      ['refuse', 'step', PAGES],
      ['refuse', 'list of steps', [404, 401, 302, 200, JSON_PAGE, 500]],
      ['step', 'a', 'pay'],
      ['throw', 'a'],
      ['untilRun', 'a', 2],
      ['step', 'a', 'pay'],
      ['return', 'a']
    ],
    jobs: { a: { ...COMPLETED, runs: 2, failures: 1, retries: 1, stepRuns: 1 } },
    differences: [NO_STEPS]
  },
  {
    name: "a handler reads its parents and adds to its batch through a proxy's pages",
    script: [
      ['sendInBatch', 'a'],
      ['start'],
      ['refuse', 'list of parents', [404, JSON_PAGE, 500]],
      ['refuse', 'addition to a batch', [404, JSON_PAGE, 500]],
      ['readParents', 'a'],
      ['addToBatch', 'a'],
      ['return', 'a']
    ],
    jobs: { a: COMPLETED },
    differences: [{ workers: ['rust'], applies: false, because: 'Its handlers make these calls with a plain client.' }]
  },
  {
    name: "a watch is retried through a proxy's pages",
    script: [
      ['refuse', 'watch', [404, 401, 302, JSON_PAGE, 408, 429, 500]],
      ...running(),
      ['end', 'a', 'cancel'],
      ['untilAborted', 'a'],
      ['return', 'a']
    ],
    jobs: { a: CANCELLED },
    losesLease: true
  },
  {
    name: 'a job that was fetched while a proxy refused watches can be cancelled afterwards',
    script: [
      ['refuseAll', 'watch', 404],
      ['start'],
      ['untilRequests', 'watch', 2],
      ['send', 'a'],
      ['untilRun', 'a'],
      ['recover'],
      ['end', 'a', 'cancel'],
      ['untilAborted', 'a'],
      ['return', 'a']
    ],
    jobs: { a: CANCELLED },
    losesLease: true
  },
  ...[403, 404].map((status) => ({
    name: `jobs run behind a proxy that returns ${status} for every watch`,
    script: [['refuseAll', 'watch', status], ['start'], ['untilFaults'], ...runsToCompletion('a')],
    jobs: { a: COMPLETED }
  })),
  {
    name: 'a job runs once although a proxy returns 404 for everything during a deploy',
    script: [
      ...running(),
      ['refuseAll', 'any', 404],
      ['send', 'b'],
      ['return', 'a'],
      ['untilRequests', 'complete', 5],
      ['recover'],
      ['return', 'b']
    ],
    jobs: { a: COMPLETED, b: COMPLETED }
  },
  {
    name: 'a worker whose URL leads to a 404 page does not start',
    script: [['send', 'a'], ['refuseAll', 'any', 404], ['start'], ['untilExit']],
    jobs: { a: NOT_RUN },
    exit: 1
  },
  ...[404, 200, 503].map((response) => ({
    name: `results are stored after jobs:combine gets ${response}`,
    script: [
      ...running(),
      ['send', 'b'],
      ['untilRun', 'b'],
      // The retries of both results fall on the same tick, and so share a request.
      ['refuseAll', 'complete', 429],
      ['return', 'a'],
      // A shared request counts only for the newest fault, so this one has to occur first.
      ['untilFaults'],
      ['refuseAll', 'fail', 429],
      ['refuse', 'combine', [response]],
      ['throw', 'b'],
      ['recover']
    ],
    jobs: { a: COMPLETED, b: FAILED },
    differences: [NO_COMBINE]
  })),
  ...[400, 413].map((status) => ({
    name: `an output that a proxy refuses with ${status} does not make its job run again`,
    script: [
      ...running({ retry_limit: 1 }),
      ['refuseAll', 'large', status],
      ['send', 'b'],
      ['untilRun', 'b'],
      ['return', 'a', LARGE],
      ['return', 'b']
    ],
    jobs: { a: { ...COMPLETED, output: undefined, outputError: new RegExp(status) }, b: COMPLETED },
    differences: [
      {
        workers: ['tasks', 'python'],
        because: "A task's caller relies on its result, so a task whose result cannot be stored fails for good.",
        jobs: { a: { ...FAILED, error: new RegExp(`status ${status}`) }, b: COMPLETED }
      }
    ]
  }))
]

const REFUSED_COMPLETION = [['quickenHeartbeats'], ...running(), ['refuseAll', 'complete', 403], ['return', 'a']]

/** A worker takes 30 s to tell a proxy's rule from an outage. */
const PROXY_RULES = [
  {
    name: 'a worker keeps working and can stop behind a proxy that refuses every abandon request',
    // Until a worker has seen a queue's leases, a short stall makes it abandon a fetch, whose job would be lost here.
    script: [
      ...IDLE,
      ...runsToCompletion('first'),
      ['untilState', 'first', 'completed'],
      ['untilWaiting'],
      ['refuseAll', 'abandon', 403],
      ['refuse', 'fetch', [502]],
      ...runsToCompletion('a')
    ],
    jobs: { first: COMPLETED, a: COMPLETED }
  },
  {
    name: 'a completion that a proxy always refuses is given up, so that a stop can end',
    script: REFUSED_COMPLETION,
    jobs: { a: { state: 'active', runs: 1 } },
    prints: { typescript: /403/, python: /cannot settle job a.*403/, rust: /403/ },
    differences: [
      {
        workers: ['rust'],
        because: 'Without `give_up_after`, it promises to retry until the server reports that the lease is gone.',
        script: [...REFUSED_COMPLETION, ['untilRequests', 'complete', 3], ['end', 'a', 'cancel']],
        jobs: { a: { state: 'cancelled', runs: 1 } },
        losesLease: true
      }
    ]
  }
]

const LOST_RESPONSES = [
  {
    name: 'a fetch whose response is lost costs no attempt',
    script: [
      ...IDLE,
      ['loseResponses', 'delivery', 2],
      ['refuse', 'abandon', [502, 404, 200, JSON_PAGE]],
      ...runsToCompletion('a')
    ],
    jobs: { a: COMPLETED },
    prints: { rust: tally({ completed: 1 }) }
  },
  {
    name: 'a completion whose response is lost is not reported as a lost lease',
    script: [...running(), ['loseResponses', 'complete'], ['return', 'a'], ['untilRequests', 'complete', 2]],
    jobs: { a: COMPLETED },
    prints: { typescript: NOTHING, rust: tally({ completed: 1 }) }
  },
  {
    name: 'a failure whose response is lost is not reported as a lost lease',
    script: [...running(), ['loseResponses', 'fail'], ['throw', 'a'], ['untilRequests', 'fail', 2]],
    jobs: { a: FAILED },
    prints: { typescript: NOTHING, rust: tally({ failed: 1 }) }
  },
  {
    name: 'a report whose response is lost is stored once',
    script: [
      ...running(),
      ['loseResponses', 'report'],
      ['log', 'a', 'once'],
      ['untilRequests', 'report', 2],
      ['return', 'a']
    ],
    jobs: { a: { ...COMPLETED, logs: ['once'] } }
  },
  {
    name: "a step runs once through the server's errors and a lost response",
    script: [
      ...running(),
      ['refuse', 'step', [STORAGE_DOWN, INTERNAL]],
      ['loseResponses', 'step'],
      ['step', 'a', 'pay'],
      ['return', 'a']
    ],
    jobs: { a: { ...COMPLETED, stepRuns: 1 } },
    differences: [NO_STEPS]
  }
]

const RESTARTS = [
  {
    name: 'an outage longer than the heartbeat costs no attempt',
    script: [
      ...running({ heartbeat: '15s' }),
      ['send', 'b', { heartbeat: '15s' }],
      ['untilRun', 'b'],
      ['stopServer', 'SIGKILL'],
      ['return', 'a'],
      ['outlastLease', 15],
      ['startServer'],
      ['untilState', 'a', 'completed'],
      ['return', 'b']
    ],
    jobs: { a: COMPLETED, b: COMPLETED },
    prints: { python: /still trying/ }
  },
  {
    name: 'a result is stored after the database has been down for several heartbeats',
    script: [
      ['quickenHeartbeats'],
      ...running(),
      ['refuseAll', 'any', STORAGE_DOWN],
      ['refuse', 'touch', ['hang', ...Array(8).fill(STORAGE_DOWN)]],
      ['untilFaults'],
      ['refuse', 'complete', [STORAGE_DOWN, 500, INTERNAL, STORAGE_DOWN]],
      ['return', 'a'],
      ['recover']
    ],
    jobs: { a: COMPLETED },
    prints: { rust: /completed: 1, failed: 0/ }
  },
  {
    name: 'a step waits for space on a full disk',
    script: [...running(), ['refuse', 'step', [problem(507, 'storage_full')]], ['step', 'a', 'pay'], ['return', 'a']],
    jobs: { a: { ...COMPLETED, stepRuns: 1 } },
    differences: [
      NO_STEPS,
      {
        workers: ['python'],
        because: 'It fails the attempt and frees the slot, since only jobs that finish can free space.',
        jobs: { a: { ...FAILED, error: /storage_full/ } }
      }
    ]
  },
  ...['SIGKILL', 'SIGTERM'].map((signal) => ({
    name: `a worker completes its job and keeps working after the server's ${signal}`,
    script: [
      ...running(),
      ['stopServer', signal],
      ['return', 'a'],
      ['untilRequests', 'complete'],
      ['startServer'],
      ...runsToCompletion('b')
    ],
    jobs: { a: COMPLETED, b: COMPLETED }
  })),
  {
    // TypeScript waits for `requestTimeoutMs`, which its driver sets. The others wait without a limit.
    name: 'a worker that starts before its server waits for it',
    script: [['stopServer'], ['start'], ['untilRequests', 'any', 3], ['startServer'], ...runsToCompletion('a')],
    jobs: { a: COMPLETED }
  }
]

const CANCELLATIONS = [
  ...Object.entries({
    cancel: { ...CANCELLED, logs: ['cleaned up'] },
    fail: { ...CANCELLED, state: 'failed', logs: ['cleaned up'] },
    delete: { ...CANCELLED, state: 'deleted' }
  }).map(([verb, outcome]) => ({
    name: `a ${verb} by another client aborts the handler and discards its result`,
    script: [...running(), ['end', 'a', verb], ['untilAborted', 'a'], ['log', 'a', 'cleaned up'], ['return', 'a']],
    jobs: { a: outcome },
    losesLease: true,
    prints: { typescript: /aborted: lease_lost/, rust: [/aborted: LeaseLost/, tally({ lost: 1 })] }
  })),
  {
    name: 'a released job runs again after its last report',
    script: [
      ...running(),
      ['end', 'a', 'release'],
      ['untilAborted', 'a'],
      ['log', 'a', 'cleaned up'],
      ['return', 'a', 'stale'],
      ['untilRun', 'a', 2],
      ['return', 'a']
    ],
    jobs: { a: { ...COMPLETED, runs: 2, aborts: 1, logs: ['cleaned up'] } },
    losesLease: true,
    prints: { rust: tally({ completed: 1, lost: 1 }) }
  },
  {
    name: 'nothing starts in place of a cancelled job until its handler has ended',
    queue: { concurrency_max: 1 },
    script: [
      ...running(),
      ['send', 'b'],
      ['end', 'a', 'cancel'],
      ['untilAborted', 'a'],
      ['untilRequests', 'watch with stopping'],
      ['assertNothingToFetch'],
      ['untilState', 'b', 'created'],
      ['return', 'a'],
      ['untilRequests', 'watch without stopping'],
      ['return', 'b']
    ],
    jobs: { a: CANCELLED, b: COMPLETED },
    losesLease: true,
    prints: { rust: tally({ completed: 1, lost: 1 }) }
  },
  {
    name: 'a cancellation that overtakes its fetch keeps the handler from starting',
    script: [
      ...IDLE,
      ...DELAYED_DELIVERY,
      ['send', 'a'],
      ['untilFaults'],
      ['end', 'a', 'cancel'],
      ['untilRequests', 'watch without stopping'],
      ['recover'],
      ...runsToCompletion('b')
    ],
    jobs: { a: { state: 'cancelled', runs: 0 }, b: COMPLETED },
    losesLease: true
  },
  {
    name: 'cancellations arrive before and after a restart',
    script: [
      ...running({}, { concurrency: 3 }),
      ['send', 'b'],
      ['untilRun', 'b'],
      ['end', 'a', 'cancel'],
      ['untilAborted', 'a'],
      ['return', 'a'],
      ['stopServer', 'SIGKILL'],
      ['startServer'],
      ['untilWaiting'],
      ['end', 'b', 'cancel'],
      ['untilAborted', 'b'],
      ['return', 'b']
    ],
    jobs: { a: CANCELLED, b: CANCELLED },
    losesLease: true
  },
  {
    name: 'a heartbeat reveals a cancellation while watches hang',
    script: [
      ['quickenHeartbeats'],
      ['refuseAll', 'watch', 'hang'],
      ['send', 'a'],
      ['start'],
      ['untilRun', 'a'],
      ['untilHeartbeat', 'a'],
      ['end', 'a', 'cancel'],
      ['untilAborted', 'a'],
      ['return', 'a']
    ],
    jobs: { a: CANCELLED },
    losesLease: true,
    prints: {
      typescript: [/aborted: lease_lost/, /lease_lost: lost the lease of job a/],
      python: /lost the lease of job a/,
      rust: /lost the lease of job a/
    }
  }
]

const TIMEOUTS = [
  {
    name: 'a frozen worker takes no job, and reports the lease that it has lost',
    script: [
      ...running({ heartbeat: '10s' }),
      ['signal', 'SIGSTOP'],
      ['untilState', 'a', 'failed'],
      ['send', 'b'],
      ['untilState', 'b', 'created'],
      ['signal', 'SIGCONT'],
      ['untilAborted', 'a'],
      ['return', 'a'],
      ['return', 'b']
    ],
    jobs: { a: { state: 'failed', runs: 1, aborts: 1, failures: 1 }, b: COMPLETED },
    losesLease: true,
    prints: {
      typescript: /lost the lease of job a/,
      python: /lost the lease of job a/,
      rust: /lost the lease of job a/
    }
  },
  {
    name: 'a handler that ignores its timeout uses one attempt for each run',
    script: [
      ['quickenTimeouts'],
      ['start', { cleanupSeconds: 1, stopSeconds: 0 }],
      ['untilWaiting'],
      ['send', 'a', { expire_in: '3600s', retry_limit: 1 }]
    ],
    jobs: { a: { state: 'failed', runs: 2, failures: 2, error: /timed out|did not finish/ } }
  },
  {
    name: 'a result that is returned after the timeout does not count',
    script: [
      ['quickenTimeouts'],
      ...IDLE,
      ['send', 'a', { expire_in: '3600s' }],
      ['untilAborted', 'a'],
      ['return', 'a']
    ],
    jobs: { a: { ...FAILED, aborts: 1, error: /timed out|did not finish/ } },
    prints: { typescript: /aborted: handler_timeout/, rust: /aborted: TimedOut/ },
    differences: [
      {
        workers: ['rust'],
        because: '`Cancellation::TimedOut` promises that `Ok` within the cleanup timeout completes the job.',
        jobs: { a: { ...COMPLETED, aborts: 1 } }
      }
    ]
  },
  {
    name: 'no handler starts on a lease that expired in transit',
    script: [
      ...IDLE,
      ...DELAYED_DELIVERY,
      ['send', 'a', { heartbeat: '1s' }],
      ['untilState', 'a', 'failed'],
      ['recover'],
      ...runsToCompletion('b')
    ],
    jobs: { a: { state: 'failed', runs: 0 }, b: COMPLETED },
    losesLease: true
  }
]

const SHUTDOWN = [
  {
    name: 'a stop lets the handler finish, and takes no more jobs',
    script: [...running(), ['stop'], ['untilDraining'], ['send', 'b'], ['return', 'a']],
    jobs: { a: COMPLETED, b: NOT_RUN }
  },
  {
    name: 'a stop releases the job before its next step',
    script: [...running(), ['repeatSteps', 'a'], ['stop'], ['untilExit']],
    jobs: { a: RELEASED },
    differences: [NO_STEPS]
  },
  {
    name: 'a stop waits for a result to be stored',
    script: [...running(), ['refuse', 'complete', [503, 404, 503]], ['stop'], ['return', 'a']],
    jobs: { a: COMPLETED }
  },
  {
    name: 'a stop that times out aborts the handler and releases its job',
    script: [...running({}, { stopSeconds: 0 }), ['stop'], ['untilAborted', 'a'], ['throw', 'a']],
    jobs: { a: RELEASED },
    // The worker does not wait long for the response to its release.
    losesLease: true,
    prints: { typescript: /aborted: worker_stopped/, rust: /aborted: Stopped/ }
  },
  {
    name: 'a stop returns the job of a fetch in flight',
    script: [...IDLE, ['holdResponses', 'delivery'], ['send', 'a'], ['untilFaults'], ['stop'], ['untilExit']],
    jobs: { a: NOT_RUN },
    prints: { rust: tally({}) }
  },
  {
    name: 'a stop ends although the server is frozen',
    script: [
      ...running({}, { concurrency: 3, stopSeconds: 0, cleanupSeconds: 0 }),
      ['send', 'b'],
      ['untilRun', 'b'],
      ['freezeServer'],
      ['return', 'b'],
      ['untilRequests', 'complete'],
      ['stop'],
      ['untilExit'],
      ['stopServer', 'SIGKILL'],
      ['startServer']
    ],
    jobs: { a: { state: 'active', runs: 1 }, b: { state: 'active', runs: 1 } },
    losesLease: true,
    prints: { typescript: /worker stopped/, python: /not confirmed the settlement of job a/, rust: tally({ lost: 2 }) }
  }
]

const WITHOUT_WATCHES = [
  ['lack', 'watch', NO_ROUTE],
  ['lack', 'abandon', NO_ROUTE],
  ['lack', 'numbered fetch', unknownField('worker')],
  ['start']
]

const OLDER_SERVERS = [
  {
    name: 'a server without watches is polled',
    script: [...WITHOUT_WATCHES, ['untilRequests', 'long poll'], ...runsToCompletion('a'), ...runsToCompletion('b')],
    jobs: { a: COMPLETED, b: COMPLETED },
    prints: { typescript: NOTHING, rust: [NO_TROUBLE, tally({ completed: 2 })] },
    differences: [
      {
        workers: ['python'],
        because:
          'Its queues share their slots, which a long poll would reserve for one queue, so it polls every second.',
        script: [...WITHOUT_WATCHES, ['untilRequests', 'fetch', 2], ...runsToCompletion('a'), ...runsToCompletion('b')]
      }
    ]
  },
  {
    name: 'a server without `stopping` still reports cancellations',
    script: [
      ['refuseAll', 'watch with stopping', unknownField('queues[0].stopping')],
      ...running(),
      ['end', 'a', 'cancel'],
      ['untilAborted', 'a'],
      ['untilRequests', 'watch without stopping'],
      ['send', 'b'],
      ['untilRun', 'b'],
      ['end', 'b', 'cancel'],
      ['untilAborted', 'b'],
      ['return', 'a'],
      ['return', 'b']
    ],
    jobs: { a: CANCELLED, b: CANCELLED },
    losesLease: true,
    prints: { typescript: /^(.*lease_lost.*\n)+$/, rust: [NO_TROUBLE, tally({ lost: 2 })] }
  },
  {
    name: 'a server without reports still completes the job',
    script: [
      ...running(),
      ['refuseAll', 'report', NO_ROUTE],
      ['log', 'a', 'dropped'],
      ['untilFaults'],
      ['return', 'a']
    ],
    jobs: { a: COMPLETED }
  },
  {
    name: 'a server without steps fails the job for good, and is named as the cause',
    script: [...running({ retry_limit: 1 }), ['refuseAll', 'step', NO_ROUTE], ['step', 'a', 'pay']],
    jobs: { a: { ...FAILED, error: /upgrade/ } },
    differences: [NO_STEPS]
  }
]

/** The slowest groups come first, so that the others run while they wait. */
export const SCENARIOS = [
  PROXY_RULES,
  RESTARTS,
  TIMEOUTS,
  PROXY_STATUSES,
  SHUTDOWN,
  LOST_RESPONSES,
  CANCELLATIONS,
  OLDER_SERVERS
].flat()
