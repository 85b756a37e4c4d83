"""The rules of a task, which declares nothing about its steps."""

import asyncio
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from ..._operation import Operation
from ..._records import Wire, replay_of
from ..._wire.typed import result_types
from ..branches import owning_gather
from ..call import Call, current_task
from ..gate import Gate
from ..journal import Journal
from ..lanes import Lane, LoopLane
from ..raised import Raised
from ..rules import Change, IdempotencyKey, StepOptions, StepResults
from ..writer import Writer
from .blocks import can_see_error, can_unwind
from .error_fields import redacted_tokens
from .passed_on import passed_on
from .repeats import Repeats
from .replayed_error import dump_error, is_unknown, load_error
from .results import InferredResults


class InferredRules:
    default_retries: int | None = None
    holds_failures = False
    stores_cancellations = True

    def __init__(self, gate: Gate, journal: Journal, writer: Writer, scope: str) -> None:
        self._gate = gate
        self._journal = journal
        self._writer = writer
        self._repeats = Repeats(gate, journal, writer, scope)
        self._unseen: dict[Call, asyncio.Future[Any]] = {}
        """The failed calls whose error this `gather` has kept from the task's code, at the start of every later step."""

    def passed_on(self, error: BaseException, raised: Raised) -> list[Call]:
        return passed_on(error, raised, self._gate.attempt.rules.module)

    def is_unseen(self, call: Call) -> bool:
        return call in self._unseen

    def key_of(self, call: Call, function: partial[object], *, has_retries: bool) -> IdempotencyKey:
        return self._repeats.key_of(call, function, has_retries=has_retries)

    def results_of(self, name: str, function: Callable[..., object], options: StepOptions) -> StepResults:
        is_typed = self._gate.attempt.rules.is_typed
        types = self._gate.checked(f"step {name!r}:", lambda: result_types(function, is_typed, options.result_type))
        return InferredResults(self._gate, name, types)

    def describe_error(self, call: Call, error: BaseException) -> Wire:
        read_key = {"read_key": True} if self._repeats.has_read_key(call) else {}
        return dump_error(error) | read_key

    def restore_error(self, call: Call) -> BaseException:
        name = call.key.name
        error = load_error(call.entry, self._gate.attempt.rules.errors)
        for field in redacted_tokens(error):
            self._writer.warn_of_guess(
                f"the field {field} of the stored error of step {name!r} is redacted; if the task needs it, return "
                "it from the step",
                f"redacted {name} {field}",
            )
        if replay_of(call.entry).get("is_cut"):
            self._writer.warn_of_guess(
                f"the stored error of step {name!r} has lost items, because it was too large; if the task needs them, "
                "return them from the step",
                f"cut {name}",
            )
        return error

    def lacks_class(self, error: BaseException | None) -> bool:
        return is_unknown(error)

    def may_release(self, lanes: list[Lane]) -> bool:
        if len(lanes) != 1:
            return False
        branches = lanes[0].branches if isinstance(lanes[0], LoopLane) else None
        return can_unwind(branches, self._journal.calls.copy().values())

    def cause_in(self, lane: Lane) -> Call | None:
        return lane.after

    def check_progress(self, call: Call | None) -> None:
        """A deploy may add, remove and reorder steps."""

    def check_children(self, name: str, change: Change, problem: str) -> None:
        if change is Change.POSITIONS:
            self._gate.fail(f"{problem}; compute its inputs in a step, then retry the job with discard_steps")
        if change is Change.CONTENTS:
            # They may differ only in a timestamp.
            message = f"{problem}, and gets the results of those; compute its inputs in a step"
            self._writer.warn_of_guess(message, f"children {name}")

    def screen_signals(self, lane: Lane, wait: Call, load: Callable[[object], object]) -> Operation[None]:
        yield from ()

    def check_optional(self, call: Call, raised: Raised) -> None:
        """Only a workflow has optional steps."""

    def check_mismatch(self, name: str, problem: str) -> None:
        """The task can catch it, and wait for the next signal."""

    def release_fields(self, waiting: Iterable[Call]) -> Wire:
        return {}

    def note_begin(self) -> None:
        """A task's steps may run on any thread, and in any block."""

    def check_end(self, error: Exception | None) -> None:
        """Only a return shows that no slow branch or thread will still ask for a step."""
        if error is None and (skipped := self._journal.first_skipped()):
            self._writer.warn_of_guess(
                f"the task has returned without asking for the stored step {skipped.name!r}; if a deploy has renamed "
                "it, its work was repeated",
                f"skipped {skipped.name}",
            )

    def note_start(self, lane: Lane, kind: str, names: list[str]) -> None:
        if self._unseen:
            # This step may compensate for the errors of any `gather` that has ended.
            self._unseen = {call: gather for call, gather in self._unseen.items() if not gather.done()}
        self._repeats.note_start(kind, current_task() if isinstance(lane, LoopLane) else None)

    def note_failure(self, call: Call, error: BaseException) -> None:
        if call.key.kind == "run":
            self._repeats.note_error(call, error)
        elif call.key.kind == "call" and call.task and not self._gate.attempt.has_ended:
            gather = owning_gather(call.task)
            if gather and not can_see_error(call.task):
                with self._gate.lock:
                    self._unseen[call] = gather

    def note_receipt(self, wait: Call) -> None:
        self._repeats.note_receipt(wait)

    def free(self) -> None:
        self._repeats.free()
        self._unseen.clear()
