"""Decides which failed steps, waits and calls the next run repeats, when the task ends with an error."""

from contextlib import suppress
from datetime import datetime
from typing import NamedTuple

from .._errors import MillpondError, SnoozeError, TaskInterrupted, TerminalError, chosen_outcome, leaves
from .._operation import Operation
from .._records import Wire, replay_of
from .._stores.steps import InlineSteps, ServerSteps, StaleLease
from .branches import has_unread_exception
from .call import Call
from .gate import Gate
from .journal import Journal
from .raised import Raised
from .rules import StepRules
from .writer import Write, Writer

_CAUGHT_STEPS_MAX = 100
_CAUGHT_REMEDY = "a retry replays the failures of these steps; to run them again, raise their errors in an ExceptionGroup or as a cause"
_RUNS_AGAIN = {"retry": True, "retry_delay": "0s"}


class Blame(NamedTuple):
    """What the steps add to the settlement of an attempt that has raised."""

    fields: Wire
    step: str | None = None
    is_final: bool = False
    runs_again: bool = False
    """Whether the job is released, because only a replay of an old failure has ended it."""
    caught: Wire | None = None
    """Set if the task has passed no error on, although steps have failed that its retry will not run again."""
    is_refused_repeat: bool = False
    """Whether the attempt has ended in place of a step's repeat, which the job's retry makes up for."""
    skips_breaker: bool = False
    """Whether the task has passed on only the errors of steps with `circuit_breaker=False`."""


class Failures:
    def __init__(
        self, gate: Gate, journal: Journal, writer: Writer, store: InlineSteps | ServerSteps, rules: StepRules
    ) -> None:
        self.raised = Raised()
        self._gate = gate
        self._journal = journal
        self._writer = writer
        self._store = store
        self._rules = rules
        self._followed: set[Call | None] = set()
        self._retried: set[Call] = set()
        self._without_breaker: set[Call] = set()
        self._expected: list[Call] = []

    def add(self, call: Call, error: BaseException) -> None:
        self.raised.add(call, error, is_late=self._gate.attempt.has_ended)
        self._rules.note_failure(call, error)

    def note_step(self, call: Call, *, has_breaker: bool) -> None:
        self._followed.add(call.after)
        if not has_breaker:
            self._without_breaker.add(call)

    def note_retry(self, call: Call) -> None:
        self._retried.add(call)

    def expect_receipt(self, call: Call) -> None:
        self._expected.append(call)

    def is_unsaved_step_error(self, error: BaseException) -> bool:
        calls = [self.raised.call_of(each) for each in leaves(error)]
        return any(call and call.key.kind == "run" and call.state == "absent" for call in calls)

    def outranks_refusal(self, error: BaseException | None) -> bool:
        """A group can hold the refusal too, even wrapped. It then ends the job only if the rest of it forbids a retry."""
        refusal = self._gate.refusal
        if error is None or refusal is None or self._gate.verdict is not refusal:
            return False
        rules = self._gate.attempt.rules
        goes_on = rules.retries(error) or isinstance(chosen_outcome(error), SnoozeError)
        if goes_on or all(self.raised.call_of(each) for each in leaves(error)):
            return True
        only_snoozes = all(each is refusal or isinstance(each, SnoozeError | TaskInterrupted) for each in leaves(error))
        return not only_snoozes and rules.forbids_retry(error, ignoring=refusal)

    def is_final(self, error: BaseException) -> bool:
        """Returns whether an automatic retry would only get the same failures again."""
        calls = self._rules.passed_on(error, self.raised)
        # An error that is only raised in a call's `except` block may be that of a fallback, which a retry can fix.
        explicit = self.raised.search(error, set(), lambda each: each.__cause__)
        causes = {call for call in explicit if call.key.kind == "call"}
        return bool(calls) and all(call in causes or call.entry.get("final") for call in calls)

    def is_replayed(self, error: BaseException) -> bool:
        return any(call.is_replayed for call in self._rules.passed_on(error, self.raised))

    def errors_beside(self, error: BaseException) -> list[BaseException]:
        """Returns the errors that no later step has reacted to, if the task has raised one of them."""
        calls = [call for call in self.raised.calls if call not in self._followed and not call.is_replayed]
        is_passed_on = any(self.raised.call_of(each) in calls for each in leaves(error))
        return [call.error for call in calls if call.error is not None] if is_passed_on else []

    def after_return(self) -> Operation[None]:
        for call in self.raised.calls:
            if call.key.kind == "run" and (call in self.raised.late or _has_ended_unread_task(call)):
                self._writer.warn(f"step {call.key.name!r} raised {type(call.error).__name__}, but nothing awaited it")
        for call in self._retried:
            if call.order is None and not (call.task and call.task.cancelling()):
                awaited = "it" if call.state == "failed" else "its retry"
                self._writer.warn(
                    f"step {call.key.name!r} has failed, and the task has ended without awaiting {awaited}"
                )
        for call in self._expected:
            if call.order is None and not (call.task and call.task.cancelling()):
                self._writer.warn(
                    f"the task has ended without awaiting call {call.key.name!r}, whose jobs go on; await it, or pass "
                    "detached=True"
                )
        unsaved = self._writer.unsaved
        if any(write.fields.keys() & {"error", "cancel"} for write in unsaved):
            yield from self._show(unsaved)

    def after_error(self, error: BaseException, *, has_run_steps: bool) -> Operation[Blame]:
        attempt = self._gate.attempt
        calls = self._rules.passed_on(error, self.raised)
        is_final = self.is_final(error)
        is_terminal = not attempt.rules.retries(error)
        ends_job = (is_terminal or is_final) and not isinstance(chosen_outcome(error), SnoozeError)
        repeated = [call for call in calls if self._is_repeated(call, is_terminal, ends_job)]
        unknown = [call for call in repeated if self._rules.lacks_class(call.error)]
        # `retry_on` may list the class that is missing.
        may_run_again = not is_terminal or (bool(unknown) and not attempt.rules.forbids_retry(error))
        known = [call for call in repeated if call not in unknown]
        runs_again = bool(repeated) and may_run_again and (yield from self._are_old(known))
        if self._rules.holds_failures:
            self._warn_of_abandoned_retries()
        if not isinstance(error, SnoozeError):
            self._warn(calls, repeated, unknown if runs_again else [], has_run_steps)
        elif not calls and not has_run_steps:
            self._warn_of_snooze()
        yield from self._show([_superseded(write) for write in self._writer.unsaved if _is_real_failure(write)])
        named = [call.entry for call in calls if call.entry and (call in repeated or call.entry.get("final"))]
        if not calls:
            return Blame({}, caught=self._caught())
        skips_breaker = self._without_breaker.issuperset(calls)
        return Blame(self._store.supersede(named), calls[0].key.name, is_final, runs_again, skips_breaker=skips_breaker)

    def free(self) -> list[BaseException | None]:
        self._expected.clear()
        return self.raised.free()

    def _caught(self) -> Wire | None:
        """Returns the caught failures that every retry replays. They are not repeated, since a refund may have followed."""
        stored = [call for call in self.raised.calls if call.key.kind == "run" and call.state == "failed"]
        steps = list(dict.fromkeys(call.key.name for call in stored if not call.entry.get("final")))
        return {"steps": steps[:_CAUGHT_STEPS_MAX], "remedy": _CAUGHT_REMEDY} if steps else None

    def _are_old(self, calls: list[Call]) -> Operation[bool]:
        """Returns whether each failure was replayed from an attempt that has already failed."""
        recent = [call for call in calls if not _is_from_earlier_attempt(call, self._gate.attempt.retry_count)]
        if not recent:
            return True
        if not all(call.is_replayed and "attempt" in replay_of(call.entry) for call in recent):
            return False
        refund_time = yield from self._store.refund_time()
        ends = (datetime.fromisoformat(call.entry["end_time"]) for call in recent)
        return refund_time is not None and max(ends) <= refund_time

    def _is_repeated(self, call: Call, is_terminal: bool, ends_job: bool) -> bool:
        """Returns whether the next run repeats a call whose error was passed on."""
        if call.key.kind == "call":
            return ends_job and not self._stands(call)
        if call.state == "timed_out":
            return is_terminal and not self._stands(call)
        return not call.entry.get("final")

    def _stands(self, call: Call) -> bool:
        """Returns whether a timeout or a failed call is kept, because a step, even one not reached yet, may depend on it."""
        return bool(call.entry.get("order")) and (
            not self._rules.is_unseen(call) or self._journal.has_unclaimed_entries
        )

    def _show(self, writes: list[Write]) -> Operation[None]:
        """Stores failures for display. No later run depends on them, so an error here does not change the outcome."""
        with suppress(MillpondError, TerminalError, StaleLease):
            yield from self._writer.write(writes)

    def _warn(self, calls: list[Call], repeated: list[Call], unknown: list[Call], has_run_steps: bool) -> None:
        for call in repeated:
            if call in unknown:
                self._writer.warn(
                    f"step {call.key.name!r} runs again, because the class {type(call.error).__qualname__} of its stored "
                    "error is not loaded; list it in the task's `errors`"
                )
            elif call.key.kind == "run" and call.state == "failed" and call in self._followed:
                self._writer.warn(
                    f"a retry runs step {call.key.name!r} again, although steps have run after its failure; if they undo "
                    "earlier work, make the failure final with job.using(retries=…)"
                )
        stored = [call for call in calls or self.raised.calls if call.is_replayed or call.key.kind != "run"]
        if standing := [call for call in calls if call.key.kind == "call" and self._stands(call)]:
            self._writer.warn(
                f"a retry will not reopen call {standing[0].key.name!r}, because a later step may depend on its "
                f"failure; retry(steps=[{standing[0].key.name!r}]) does"
            )
        elif stored and not repeated and not has_run_steps:
            last = stored[-1]
            if last.key.kind != "run" and last.entry.get("order") == 0:
                remedy = "only a manual retry repeats"
            elif last.state == "completed":
                remedy = "no retry repeats; retry(discard_steps=True) runs the job from the start"
            else:
                remedy = f"no retry repeats, except retry(steps=[{last.key.name!r}])"
            self._writer.warn(
                f"the attempt failed after the stored failure or timeout of {last.key.name!r}, which {remedy}"
            )

    def _warn_of_abandoned_retries(self) -> None:
        for call in self._retried:
            if call.state in ("pending", "absent") and not (call.task and call.task.cancelling()):
                self._writer.warn(
                    f"step {call.key.name!r} is not tried again in this run, because the workflow has raised"
                )

    def _warn_of_snooze(self) -> None:
        if replayed := [call for call in self.raised.calls if call.is_replayed and call.key.kind == "run"]:
            self._writer.warn(
                f"the job snoozes after the stored failure of {replayed[-1].key.name!r}, which does not run again; to "
                "repeat it, raise the SnoozeError from its error"
            )


def _is_from_earlier_attempt(call: Call, attempt: int) -> bool:
    return call.is_replayed and replay_of(call.entry).get("attempt", attempt) != attempt


def _has_ended_unread_task(call: Call) -> bool:
    return has_unread_exception(call.task) and getattr(call.task, "_exception", None) is call.error


def _is_real_failure(write: Write) -> bool:
    return bool(write.call and "error" in write.fields and not isinstance(write.call.error, SnoozeError))


def _superseded(write: Write) -> Write:
    return Write(write.call, {name: value for name, value in write.fields.items() if name != "order"} | _RUNS_AGAIN)
