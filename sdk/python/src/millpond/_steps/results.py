"""Converts the result of a step to its stored form and back. The first run gets the same value as later ones."""

import inspect
import json
from contextlib import suppress
from typing import Any

from .._batch import JobBatch
from .._errors import MillpondError
from .._handle import JobHandle
from .._records import Wire, replay_of
from .._wire.json import encode
from .._wire.snapshot import Unsupported
from .._wire.typed import Types
from .gate import Gate
from .rules import StepRules

_RESULT_BYTES_MAX = 1 << 20
_HANDLE_DEPTH_MAX = 4


def _is_small_scalar(value: object) -> bool:
    """Returns whether a value certainly survives JSON unchanged, which saves a copy and a round trip."""
    if type(value) is str:
        return len(value) < _RESULT_BYTES_MAX // 8 and value.isascii()
    return value is None or type(value) is bool or (type(value) is int and value.bit_length() < 64)


class Results:
    def __init__(self, gate: Gate, rules: StepRules, name: str, types: Types) -> None:
        self._gate = gate
        self._rules = rules
        self._name = name
        self._types = types

    def dump(self, result: object) -> tuple[Wire, str | None]:
        """Returns the fields to store, and what an older server would lose of them."""
        if not self._types.has_result_type and _is_small_scalar(result):
            return {} if result is None else {"result": result}, None
        subject = f"step {self._name!r} ran, but"
        if inspect.iscoroutine(result):
            result.close()
            self._gate.fail(f"step {self._name!r} returned a coroutine: use `await job.astep()` for an async function")
        try:
            value = self._types.dump_result(result)
        except Exception as error:  # noqa: BLE001 - a model's own serializer can raise anything
            reason = f"{subject} {error}"
            is_unfinished = inspect.isgenerator(result) or inspect.isasyncgen(result) or inspect.isawaitable(result)
            if self._types.has_result_type or is_unfinished or not isinstance(error, MillpondError):
                self._gate.fail(reason)
        else:
            fields = self._fields(value)
            replay = None if self._types.has_result_type else self._rules.describe_result(result, is_json=True)
            return fields | {"replay": replay} if replay else fields, None
        handles: list[Wire] = []
        try:
            fields = self._fields(self._types.dump_result(self._without_handles(result, [], handles)))
        except MillpondError as error:
            # The message leaves the value out, because it can contain credentials.
            lost = f"{subject} {error.field} must be {error.message.rpartition(', expected ')[2]}"
            replay = {"lost": lost} | self._rules.describe_result(result, is_json=False)
            return {"replay": replay}, f"{reason}; ignoring that"
        return fields | {"replay": {"handles": handles}}, f"{subject} storing its job handle"

    def load(self, entry: Wire) -> Any:
        replay = replay_of(entry)
        if "lost" in replay or ("snapshot" in replay and not self._types.has_result_type):
            with suppress(Unsupported):
                return self._rules.restore_result(self._name, replay)
        if "handles" not in replay and not self._types.has_result_type:
            return entry.get("result")
        root = [entry.get("result")]
        for handle in replay.get("handles", ()):
            parent: Any = root
            path = [0, *handle["path"]]
            for key in path[:-1]:
                parent = parent[key]
            parent[path[-1]] = self._handle(parent[path[-1]], handle.get("task"))
        return self._gate.checked(f"step {self._name!r}: its stored", lambda: self._types.load_result(root[0]))

    def _fields(self, value: object) -> Wire:
        text = encode(value)
        # The server checks the size of an encoded result.
        if len(text) > _RESULT_BYTES_MAX and not self._gate.attempt.client.coder.has_codec:
            self._gate.fail(f"step {self._name!r} ran, but its result has {len(text)} bytes, limit {_RESULT_BYTES_MAX}")
        return {} if value is None else {"result": json.loads(text)}

    def _without_handles(self, value: object, path: list[object], found: list[Wire]) -> object:
        if isinstance(value, JobBatch):
            final = self._without_handles(value._final, [*path, "final"], found)
            found.append({"path": path})
            return {"batch_id": value.id, "final": final} | ({"report": value._report} if value.skipped else {})
        if isinstance(value, JobHandle):
            names = (name for name, task in self._gate.attempt.tasks.items() if task._rules.types is value._types)
            found.append({"path": path, "task": next(names, None)})
            return {name: getattr(value, name) for name in ("queue", "id", "created", "reason")}
        if isinstance(value, dict) and len(path) < _HANDLE_DEPTH_MAX:
            return {key: self._without_handles(item, [*path, key], found) for key, item in value.items()}
        if isinstance(value, list | tuple) and len(path) < _HANDLE_DEPTH_MAX:
            return [self._without_handles(item, [*path, at], found) for at, item in enumerate(value)]
        return value

    def _handle(self, fields: Wire, task_name: str | None) -> object:
        attempt = self._gate.attempt
        if "batch_id" in fields:
            return JobBatch(attempt.client, fields["batch_id"], fields["final"], fields.get("report"))
        task = attempt.tasks.get(task_name or "")
        return JobHandle(attempt.client, **fields)._with_types(task._rules.types if task else None)
