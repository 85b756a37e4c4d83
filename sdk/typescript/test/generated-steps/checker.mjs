// The guarantee: once a later step has depended on an outcome, every run sees that outcome, in the same order. The one
// exception is a retry of the error that ended an attempt. A step that has read its key and failed is never followed at
// once by a new step of its name, and no other step is refused.

import assert from 'node:assert/strict'

export class Checker {
  /** The sites and outcomes on which a step has depended, in order. */
  #fixed = []
  /** The outcomes that the handler had seen when it called a step that has started. */
  #actedOn = new Set()
  #keys = new Map()
  #stored = new Set()
  #children = new Set()
  #lines = new Set()
  /** The lines since the last run that has reported from the start. */
  #linesOfPass = new Set()
  #case
  /** Whether a retry has undone a failure that had led to further calls. Shared names can then mean other sites. */
  #hasForked = false

  constructor(given) {
    this.#case = given
  }

  get #identifiesSites() {
    return !(this.#case.sharesNames && this.#hasForked)
  }

  /** `seen` is what the handler had seen when it called the step. */
  stepStarted(site, key, seen) {
    this.dependOn(seen)
    for (const { outcome } of seen) this.#actedOn.add(outcome)
    if (!this.#identifiesSites) return
    assert.ok(!this.#stored.has(site), `${site} ran again after it was stored`)
    assert.equal(key, this.#keys.get(site) ?? key, `the key of ${site} changed`)
    this.#keys.set(site, key)
    if (!this.#case.sharesNames)
      assert.equal(new Set(this.#keys.values()).size, this.#keys.size, 'two sites share a key')
  }

  /** A new step has started straight after a failure of its name that had read its key. */
  repeatStarted(site, failedSite) {
    if (this.#identifiesSites) assert.fail(`${site} got a new key after the failure of ${failedSite}`)
  }

  /** `failed` is the error for which a step was refused. */
  repeatRefused(failed) {
    assert.ok(this.#case.sharesNames, 'a step with its own name was refused')
    if (this.#identifiesSites) assert.ok(failed.readKey && !failed.isFinal, `the repeat of ${failed.site} was refused`)
  }

  /** Notes that a failure runs again because its repeat was refused, although the handler may have handled it. */
  retriedForRepeat(outcome) {
    assert.ok(!this.#actedOn.has(outcome), `${outcome} is retried after a step has depended on it`)
    this.retried(outcome)
  }

  dependOn(seen) {
    for (const event of seen) if (!this.#fixed.some(({ site }) => site === event.site)) this.#fixed.push(event)
  }

  childCreated(site) {
    if (this.#identifiesSites) assert.ok(!this.#children.has(site), `the child ${site} was created twice`)
    this.#children.add(site)
  }

  runStarted({ isResumed }) {
    if (!isResumed) this.#linesOfPass.clear()
  }

  /** A resumed run skips only lines that are in the log. Only a stop repeats any, and none on which a step has depended. */
  logged(site, line, { isResumed, isSkipped }) {
    if (isSkipped) assert.ok(isResumed && (this.#lines.has(line) || this.#hasForked), `the line ${line} is lost`)
    else if (isResumed && !this.#case.deploy && !this.#hasForked) {
      assert.ok(!this.#lines.has(line) || !this.#fixed.some((event) => event.site === site), `${line} is logged again`)
      const hasStop = this.#case.faults.some(({ type }) => type === 'stop')
      assert.ok(!this.#linesOfPass.has(line) || hasStop, `${line} is logged twice`)
    }
    this.#linesOfPass.add(line)
    this.#lines.add(line)
  }

  stepStored(site) {
    this.#stored.add(site)
  }

  stepEnded(site, origin) {
    if (this.#identifiesSites) assert.equal(origin, site, `${site} got the outcome of ${origin}`)
  }

  /** Checks the last event that a run has seen. */
  saw(seen) {
    const { site, outcome } = seen.at(-1)
    const fixed = this.#fixed.find((event) => event.site === site)
    assert.equal(outcome, fixed?.outcome ?? outcome, `the outcome of ${site} changed`)
    // A deployed step delays one branch, and the reactions to an undone failure are replayed whenever they are called.
    if (!this.#case.sharesNames && (this.#case.deploy || this.#hasForked)) return
    assert.equal(site, this.#fixed[seen.length - 1]?.site ?? site, 'the order of the outcomes changed')
  }

  /** Notes that an attempt has ended with an error of this outcome. */
  retried(outcome) {
    const index = this.#fixed.findIndex((event) => event.outcome === outcome)
    if (index < 0) return
    this.#fixed.length = index
    this.#hasForked = true
  }
}
