/** The errors that sleeps and waits throw into a handler. */

import { shareBetweenCopies, TerminalError } from '../../base/errors.js'

/** The reason of a suspended job's signal. `sleep` and `waitForSignal` throw it, and catching it changes nothing. */
export class SuspendedError extends Error {
  static {
    shareBetweenCopies(this, 'SuspendedError')
  }

  override readonly name: string = 'SuspendedError'
}

/** A wait has timed out. Unless the handler catches it, the job fails for good. */
export class SignalTimeoutError extends TerminalError {
  static {
    shareBetweenCopies(this, 'SignalTimeoutError')
  }

  override readonly name: string = 'SignalTimeoutError'
  readonly signalName: string

  constructor(signalName: string) {
    super(`the wait for signal ${JSON.stringify(signalName)} timed out`)
    this.signalName = signalName
  }
}
