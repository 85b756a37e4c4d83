"""The rules of a task, which declares nothing about its steps."""

import asyncio
from functools import partial
from typing import Any

from ..._records import Wire
from ..branches import owning_gather
from ..call import Call
from ..gate import Gate
from ..journal import Journal
from ..lanes import Lane, LoopLane
from ..raised import Raised
from ..rules import IdempotencyKey
from ..writer import Writer
from .blocks import can_see_error, can_unwind
from .error_fields import redacted_tokens
from .objects import describe_json, dump_object, load_object
from .passed_on import passed_on
from .repeats import Repeats
from .replayed_error import dump_error, is_unknown, load_error


class InferredRules:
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

    def describe_result(self, result: object, *, is_json: bool) -> Wire:
        return describe_json(result) if is_json else dump_object(result)

    def restore_result(self, name: str, replay: Wire) -> Any:
        return load_object(self._gate, name, replay)

    def describe_error(self, call: Call, error: BaseException) -> Wire:
        read_key = {"read_key": True} if self._repeats.has_read_key(call) else {}
        return {"error": dump_error(error), **read_key}

    def restore_error(self, call: Call) -> BaseException:
        name = call.key.name
        error = load_error(call.entry, self._gate.attempt.rules.errors)
        for field in redacted_tokens(error):
            self._writer.warn(
                f"the field {field} of the stored error of step {name!r} is redacted; if the task needs it, return "
                "it from the step",
                f"redacted {name} {field}",
            )
        return error

    def lacks_class(self, error: BaseException | None) -> bool:
        return is_unknown(error)

    def may_release(self, lanes: list[Lane]) -> bool:
        if len(lanes) != 1:
            return False
        branches = lanes[0].branches if isinstance(lanes[0], LoopLane) else None
        return can_unwind(branches, self._journal.calls.copy().values())

    def note_start(self, kind: str, task: object) -> None:
        if self._unseen:
            # This step may compensate for the errors of any `gather` that has ended.
            self._unseen = {call: gather for call, gather in self._unseen.items() if not gather.done()}
        self._repeats.note_start(kind, task)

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
