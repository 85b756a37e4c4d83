// The process of a driver.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'

import { repository, target } from '../../../sdk/typescript/test/support/server.mjs'

const typescript = (kind) => () => [process.execPath, 'typescript.mjs', kind]

/** `cleanExit` is the exit code or signal after a graceful stop. */
export const DRIVERS = {
  tasks: { language: 'typescript', command: typescript('tasks'), cleanExit: 'SIGTERM' },
  queues: { language: 'typescript', command: typescript('queues'), cleanExit: 0 },
  python: {
    language: 'python',
    command: ({ CONCURRENCY, STOP_SECONDS }) => [
      process.env.WORKER_PYTHON,
      ...['python_worker.py', 'worker', 'python_driver:app'],
      ...['--concurrency', CONCURRENCY, '--shutdown-timeout', STOP_SECONDS]
    ],
    cleanExit: 0
  },
  rust: { language: 'rust', command: () => [join(target, 'debug/examples/scenario-driver')], cleanExit: 0 }
}

export const PROCESS_ENV = {
  ...process.env,
  PYTHONPATH: join(repository, 'sdk/python/src'),
  // Otherwise every process parses these certificates as it starts.
  SSL_CERT_FILE: '/dev/null',
  NODE_EXTRA_CA_CERTS: undefined
}

/** Returns `{ child, stderr, exit }`. `exit` is the code or signal, once the process has ended. */
export async function startProcess(t, [program, ...args], folder, env) {
  const child = spawn(program, args, { cwd: join(import.meta.dirname, '..', folder), env: { ...PROCESS_ENV, ...env } })
  t.after(() => child.kill('SIGKILL'))
  const started = { child, stderr: '', exit: undefined }
  child.stderr.on('data', (chunk) => (started.stderr += chunk))
  child.on('close', (code, signal) => (started.exit = code ?? signal))
  await once(child, 'spawn')
  return started
}

export function startWorker(t, driver, url, controlPort, options = {}) {
  const { concurrency = 2, stopSeconds = 3600, cleanupSeconds = 55 } = options
  const env = {
    SERVER_URL: url,
    CONTROL_PORT: controlPort,
    CONCURRENCY: concurrency,
    STOP_SECONDS: stopSeconds,
    CLEANUP_SECONDS: cleanupSeconds
  }
  return startProcess(t, driver.command(env), 'drivers', env)
}
