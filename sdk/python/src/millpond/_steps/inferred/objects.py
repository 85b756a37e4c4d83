"""Keeps a step's result that is not JSON and has no stated type, so that the task takes the branch that it selects.

A task may ignore such a result, so one that cannot be restored becomes a placeholder, which fails the job if it is used.
"""

import sys
from contextlib import suppress
from enum import Enum
from importlib.util import find_spec
from itertools import accumulate
from typing import Any, NoReturn

from ..._records import Wire
from ..._warnings import warn_once
from ..._wire.json import encode
from ..._wire.snapshot import Codec, Unsupported, class_name, find_classes, restore, snapshot
from ..error_data import has_credential, is_secret
from ..gate import Gate
from ..placeholder import Placeholder

# A job's 1,000 steps then fit its journal, even if the task ignores them all.
_SNAPSHOT_BYTES_MAX = 15_000
_REMEDY = "return JSON, or state its type with job.using(result_type=…)"


def dump_object(result: object) -> Wire:
    """Returns the fields of `replay` that describe a result."""
    kind = type(result)
    fields: Wire = {"classes": [class_name(each) for each in kind.__mro__[:-1]]}
    if issubclass(kind, Enum):
        fields["is_enum"] = True
    # The order of a set differs between processes, and so would that of the steps of a loop over it.
    if not issubclass(kind, set | frozenset):
        # An object's own attributes can raise anything.
        with suppress(Exception):
            taken = snapshot(result, _ResultCodec)
            if len(encode(taken)) <= _SNAPSHOT_BYTES_MAX:
                fields["snapshot"] = taken
    return fields


def warn_of_enum(result: object) -> None:
    """Takes a result that JSON accepts."""
    if kind := _first_enum(result):
        warn_once(
            f"a step's {class_name(kind)} arrives as its value, so `is` and `isinstance` do not match it; compare it "
            "with ==, or use job.using(result_type=…)"
        )


def load_object(gate: Gate, name: str, replay: Wire) -> Any:
    # There may be no snapshot, and its classes may have changed or not be loaded.
    with suppress(Exception):
        return restore(replay["snapshot"], _ResultCodec)
    if replay.get("is_enum"):
        # No placeholder could notice a comparison with `is`.
        gate.fail(f"step {name!r} ran, but its member of the enum {replay['classes'][0]} cannot be restored; {_REMEDY}")
    classes = replay.get("classes", [])
    if "snapshot" in replay and _has_moved(classes[0]):
        return _ResultWithoutClass(gate, name, f"step {name!r} ran, but its result's class {classes[0]} is missing", [])
    return LostResult(gate, name, replay["lost"], classes)


def _first_enum(value: object) -> type | None:
    """Returns the class of the first member of an enum in a value that JSON accepts."""
    if isinstance(value, dict | list | tuple):
        return next(filter(None, map(_first_enum, value.values() if isinstance(value, dict) else value)), None)
    return type(value) if isinstance(value, Enum) else None


def _has_moved(name: str) -> bool:
    """Returns whether a class is gone, and not just defined or imported by a step that this process has not run."""
    module, _, path = name.partition(":")
    if "<locals>" in path or find_classes(name, object):
        return False
    # `find_spec` imports a module's parent, so it is only asked for the first one that is not loaded.
    lineage = accumulate(module.split("."), "{}.{}".format)
    unloaded = next((each for each in lineage if each not in sys.modules), None)
    with suppress(ImportError):
        return unloaded is None or find_spec(unloaded) is None
    return True


class _ResultCodec(Codec):
    """Refuses credentials, because everyone who can read a job sees its steps."""

    def dump(self, value: Any) -> object:
        kind = type(value)
        if _shows_credential(value):
            raise Unsupported
        # A member's value can be any object. A combination of flags has only its value.
        if issubclass(kind, Enum) and value.name in kind.__members__:
            return ["member", class_name(kind), value.name]
        return super().dump(value)

    def load_object(self, tag: str, name: str, state: list[Any]) -> Any:
        if tag != "member":
            return super().load_object(tag, name, state)
        [kind] = find_classes(name, Enum)
        return kind[state[0]]


def _shows_credential(value: Any) -> bool:
    kind = type(value)
    if kind is str or kind.__module__ == "pydantic.networks":
        # A longer text is not stored anyway.
        return has_credential(str(value)[:_SNAPSHOT_BYTES_MAX])
    if kind in (list, tuple):
        return len(value) == 2 and is_secret(*value)
    return kind is dict and any(is_secret(*item) for item in value.items())


class LostResult(Placeholder):
    """Stands in for a result that cannot be restored. A task may ignore it, and any use fails the job."""

    def __init__(self, gate: Gate, name: str, reason: str, classes: list[str]) -> None:
        self._gate = gate
        self._name = name
        self._reason = reason
        self._classes = classes

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """Lets `isinstance` and `match` see the result's class, or its nearest base class that is loaded."""
        for name in self._classes:
            found: list[type] = find_classes(name, object)
            if len(found) > 1:
                self._use()
            if found:
                return found[0]
        return LostResult

    def __repr__(self) -> str:
        return f"<the result of step {self._name!r}, which is not JSON>"

    def __getattr__(self, name: str) -> NoReturn:
        # Debuggers and error reporters probe for such names.
        if name.startswith("_"):
            raise AttributeError(name)
        self._use()

    def _use(self) -> NoReturn:
        self._gate.fail(f"{self._reason}; {_REMEDY}")


class _ResultWithoutClass(LostResult):
    """An earlier run had the object itself. Its class may have moved, so `isinstance` and `match` fail the job."""

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        self._use()
