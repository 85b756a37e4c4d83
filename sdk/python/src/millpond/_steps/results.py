"""What the results of tasks and workflows have in common: their limit, and the stored form of handles."""

import inspect
from collections.abc import Iterable
from typing import Any

from .._attempt.state import AttemptState
from .._batch import JobBatch
from .._handle import JobHandle
from .._records import Wire
from .gate import Gate

RESULT_BYTES_MAX = 1 << 20
_HANDLE_DEPTH_MAX = 4


def is_small_scalar(value: object) -> bool:
    """Returns whether a value certainly survives JSON unchanged, which saves a copy and a round trip."""
    if type(value) is str:
        return len(value) < RESULT_BYTES_MAX // 8 and value.isascii()
    return value is None or type(value) is bool or (type(value) is int and value.bit_length() < 64)


def refuse_coroutine(gate: Gate, name: str, result: object) -> None:
    if inspect.iscoroutine(result):
        result.close()
        gate.fail(f"step {name!r} returned a coroutine: use `await job.astep()` for an async function", name)


def without_handles(attempt: AttemptState, value: object, path: list[object], found: list[Wire]) -> object:
    """Replaces each handle with its fields, and adds its place to `found`."""
    if isinstance(value, JobBatch):
        final = without_handles(attempt, value._final, [*path, "final"], found)
        found.append({"path": path})
        return {"batch_id": value.id, "final": final} | ({"report": value._report} if value.skipped else {})
    if isinstance(value, JobHandle):
        names = (name for name, task in attempt.tasks.items() if task._rules.types is value._types)
        found.append({"path": path, "task": next(names, None)})
        return {name: getattr(value, name) for name in ("queue", "id", "created", "reason")}
    if isinstance(value, dict) and len(path) < _HANDLE_DEPTH_MAX:
        return {key: without_handles(attempt, item, [*path, key], found) for key, item in value.items()}
    if isinstance(value, list | tuple) and len(path) < _HANDLE_DEPTH_MAX:
        return [without_handles(attempt, item, [*path, at], found) for at, item in enumerate(value)]
    return value


def with_handles(attempt: AttemptState, value: object, found: Iterable[Wire]) -> object:
    """Undoes `without_handles`, in place."""
    root = [value]
    for handle in found:
        parent: Any = root
        path = [0, *handle["path"]]
        for key in path[:-1]:
            parent = parent[key]
        parent[path[-1]] = _handle(attempt, parent[path[-1]], handle.get("task"))
    return root[0]


def _handle(attempt: AttemptState, fields: Wire, task_name: str | None) -> object:
    if "batch_id" in fields:
        return JobBatch(attempt.client, fields["batch_id"], fields["final"], fields.get("report"))
    task = attempt.tasks.get(task_name or "")
    return JobHandle(attempt.client, **fields)._with_types(task._rules.types if task else None)
