"""The rules of a workflow. Only names, stored data and the identity of errors decide a path."""

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import NoReturn

from ..._errors import Departure, DepartureError, MillpondError, SnoozeError, TerminalError, chosen_outcome
from ..._operation import Operation
from ..._records import Wire
from ..._step_call import KeySource, StepContext
from ..._wire.typed import result_types
from ..call import Call, StepKey
from ..gate import Gate
from ..journal import Journal
from ..lanes import Lane
from ..raised import Raised
from ..rules import Change, IdempotencyKey, StepOptions, StepResults
from ..writer import Writer
from .departure import depart, label
from .errors import dump_error, load_error
from .places import Places
from .results import StrictResults
from .signals import RefusedSignals

_GRACE = 10.0
"""How long a slow branch has to ask for its stored step."""


class StrictRules:
    holds_failures = True
    stores_cancellations = False

    def __init__(self, gate: Gate, journal: Journal, writer: Writer, scope: str) -> None:
        job = gate.attempt.job
        self.default_retries: int | None = job.get("original_retry_limit", job["retry_limit"])
        self._gate = gate
        self._journal = journal
        self._scope = scope
        self._names: set[StepKey] = set()
        self._places = Places(gate)
        self._signals = RefusedSignals(gate, writer, journal.refused_signals)
        journal.require(_is_required, 0 if gate.attempt.replays_every_step else _GRACE)
        gate.replace_verdict(self._refusal_of_job())

    def passed_on(self, error: BaseException, raised: Raised) -> list[Call]:
        """One final failure ends the job, so the timeouts beside it are left out."""
        calls = list(dict.fromkeys(raised.search(error, set(), lambda each: each.__cause__)))
        return [call for call in calls if call.key.kind != "wait"] or calls

    def is_unseen(self, call: Call) -> bool:
        return False

    def key_of(self, call: Call, function: partial[object], *, has_retries: bool) -> IdempotencyKey:
        source = self._journal.key_source(call.key, 1)
        return _Key(source, StepContext(self._gate.attempt.id, call.key.name, 1, source.idempotency_key(self._scope)))

    def results_of(self, name: str, function: Callable[..., object], options: StepOptions) -> StepResults:
        # An annotation is not needed, and its conversion would lose the zone of a time.
        types = self._gate.checked(f"step {name!r}:", lambda: result_types(function, False, options.result_type), name)
        return StrictResults(self._gate, name, types, discards=options.discards_result)

    def describe_error(self, call: Call, error: BaseException) -> Wire:
        return dump_error(self._gate, call.key.name, error)

    def restore_error(self, call: Call) -> BaseException:
        return load_error(self._gate, call.entry)

    def lacks_class(self, error: BaseException | None) -> bool:
        return False

    def may_release(self, lanes: list[Lane]) -> bool:
        return True

    def cause_in(self, lane: Lane) -> Call | None:
        return None

    def check_progress(self, call: Call | None) -> None:
        self._gate.check_verdict()
        below = call.order if call and call.is_replayed and call.order else math.inf
        if missing := self._journal.first_missing(below):
            reached = call or next(iter(self._journal.calls.values()), None)
            self._depart(missing, f"reached {label(reached.key) if reached else 'complete()'}")
        if self._gate.attempt.is_check and not (call and call.is_replayed):
            self._gate.suspend("the check of waiting jobs has replayed the stored steps", {})

    def check_children(self, name: str, change: Change, problem: str) -> None:
        if self._journal.calls[StepKey("call", name, 1)].entry.get("optional"):
            # No release would match, because the retried step has changed the inputs.
            self._gate.fail(f"{problem}, before a manual retry; put what has changed into the call's name", name)
        remedy = "compute its inputs in a step, and guard a change of the code with job.version"
        depart(self._gate, Departure("other_children", name), f"{problem}; {remedy}")

    def check_optional(self, call: Call, raised: Raised) -> None:
        """A compensation that ran for the retried failure would otherwise pass for that of a later one."""
        if call.entry.get("superseded"):
            return
        for failed in raised.calls:
            if not self._journal.precedes_optional(failed.key, call.entry["number"]):
                self._gate.fail(
                    f"{label(call.key)} ran before a manual retry, and would not run again for the failure of "
                    f"{label(failed.key)}; give it another name after that failure, and retry the job",
                    call.key.name,
                )

    def screen_signals(self, lane: Lane, wait: Call, load: Callable[[object], object]) -> Operation[None]:
        return self._signals.screen(lane, wait, load)

    def check_mismatch(self, name: str, problem: str) -> None:
        message = f"an earlier run received the {problem}; guard a change of its type with job.version"
        depart(self._gate, Departure("refused_signal", name), message)

    def release_fields(self, waiting: Iterable[Call]) -> Wire:
        return self._signals.release_fields(waiting)

    def note_begin(self) -> None:
        self._places.note_begin()

    def check_end(self, error: Exception | None) -> None:
        if missing := self._journal.first_unrequested():
            self._depart(missing, "returned" if error is None else f"raised {type(error).__name__}", error)
        if error is not None and isinstance(chosen_outcome(error), SnoozeError):
            self._gate.fail(
                "the workflow raised a SnoozeError outside a step, which would only replay its stored steps; raise it "
                "inside the step, or use job.sleep_for()"
            )

    def note_start(self, lane: Lane, kind: str, names: list[str]) -> None:
        for name in names:
            key = StepKey(kind, name, 1)
            self._places.check(lane, key)
            if kind == "wait":
                self._check_only_wait(name)
            elif key in self._names:
                self._gate.fail(
                    f"{label(key)} is used twice; name it after its item or round, as in f'{name}-{{id}}'", name
                )
            self._names.add(key)

    def note_failure(self, call: Call, error: BaseException) -> None:
        """No later call depends on it."""

    def note_receipt(self, wait: Call) -> None:
        """No later call depends on it."""

    def free(self) -> None:
        """It keeps no errors."""

    def _check_only_wait(self, name: str) -> None:
        for call in self._journal.calls.values():
            if call.key[:2] == ("wait", name) and not (call.task and call.task.cancelling()):
                self._gate.fail(
                    f"wait {name!r} starts while another for that signal is open, which would take the signal; await "
                    "one after the other, or use job.race(), which ends the waits that lose",
                    name,
                )

    def _depart(self, missing: StepKey, action: str, cause: Exception | None = None) -> NoReturn:
        message = (
            f"an earlier run stored {label(missing)}, but this run {action} without asking for it; make decisions "
            "inside steps, and guard a change of the code with job.version"
        )
        if self._gate.attempt.job.get("repaired"):
            message += (
                "; if a corrected input no longer needs it, cancel the job, and retry it with that input and the name "
                "in discard"
            )
        depart(self._gate, Departure("missing_step", missing.name), message, cause)

    def _refusal_of_job(self) -> TerminalError | None:
        attempt = self._gate.attempt
        if not self._journal.is_empty and not self._journal.workflow:
            return DepartureError(
                f"the job has steps of a task, but {attempt.task} is now a workflow; declare the workflow under a new "
                "name, and keep the task until its jobs have finished"
            )
        try:
            attempt.rules.require_policy(attempt.job)
        except MillpondError as error:
            return TerminalError(str(error))
        return None


@dataclass(slots=True)
class _Key:
    source: KeySource
    context: StepContext

    def step_context(self) -> StepContext:
        return self.context

    def check_before_save(self) -> None:
        """A name has only one key."""

    def check_after_save(self) -> None:
        """A name has only one key."""


def _is_required(step: Wire) -> bool:
    """The loser of a race has had no effect, and a manual retry that reruns a received step allows another path."""
    is_reopened = step.get("superseded") and step.get("order")
    return not (step.get("optional") or step["state"] == "cancelled" or is_reopened)
