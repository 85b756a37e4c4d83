"""Stores a step's exception, and creates it again for later runs, so that their `except` blocks take the same path.

Only exception classes that are already loaded are used, and their own `__init__` does not run.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, cast

from ..._records import Wire, replay_of
from ..._wire.json import encode
from ..._wire.snapshot import class_name, find_classes
from ..._wire.stored_error import message_of
from ..error_state import STAND_IN, create_error, note_origin, state_of, subclass
from .error_fields import Bounds, FieldCodec

_UNKNOWN = "_millpond_is_unknown"
_SHORT = Bounds(items_max=100, budget=64_000)
_WHOLE = Bounds(items_max=100_000, budget=2_000_000)
_WHOLE_BYTES_MAX = 256 << 10


def dump_error(error: BaseException) -> Wire:
    """Returns the fields of `replay`. Collections are cut only if the whole error is too large."""
    codec = _ErrorCodec((), _SHORT)
    short = codec.dump(error)
    if not codec.has_cut:
        return {"error": short}
    codec = _ErrorCodec((), _WHOLE)
    whole = codec.dump(error)
    is_too_large = codec.has_cut or len(encode(whole)) > _WHOLE_BYTES_MAX
    return {"error": short, "is_cut": True} if is_too_large else {"error": whole}


def load_error(entry: Wire, known: Sequence[type[BaseException]]) -> BaseException:
    error = _ErrorCodec(known, _SHORT).load(replay_of(entry).get("error"))
    stored = entry["error"] if isinstance(entry.get("error"), dict) else {}
    if not isinstance(error, Exception):
        error = subclass(f"millpond:{stored.get('name')}", [Exception], {_UNKNOWN: True})(stored.get("message"))
    note_origin(error, entry, " in an earlier run")
    return cast(BaseException, error)


def is_unknown(error: BaseException | None) -> bool:
    """Returns whether a replayed error, or a member of its group, has only the base classes of the original."""
    members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    return hasattr(type(error), _UNKNOWN) or any(map(is_unknown, members))


class _ErrorCodec(FieldCodec):
    def __init__(self, known: Sequence[type[BaseException]], bounds: Bounds) -> None:
        super().__init__(bounds)
        self._known = known

    def dump_object(self, value: Any) -> object:
        if not isinstance(value, BaseException):
            return super().dump_object(value)
        names = [class_name(kind) for kind in type(value).__mro__ if issubclass(kind, BaseException)]
        fields, args, members = state_of(value)
        parts = [self.dump(part) for part in (message_of(value), fields, args, value.__cause__)]
        return ["error", "\n".join(names), *parts, *map(self.dump, self.first_of(members))]

    def load_object(self, tag: str, name: str, state: list[Any]) -> Any:
        if tag != "error":
            return super().load_object(tag, name, state)
        message, fields, args, cause, *members = state
        names = name.split("\n")
        if members:
            args = (args[0] if args else message, [each for each in members if each is not None])
        for kind in self._classes(names):
            with suppress(Exception):
                error = create_error(kind, message, args or (), fields or {})
                if cause is not None:
                    BaseException.__setattr__(error, "__cause__", cause)
                return error
        return None

    def _classes(self, names: list[str]) -> Iterator[Any]:
        """Yields the error's class, and then stand-ins with fewer and fewer of its base classes."""
        found = self._find(names[0])
        if len(found) > 1:
            # The `except` block can name any of them.
            with suppress(TypeError):
                yield subclass(names[0], found, {})
        yield from reversed(found)
        bases = list(dict.fromkeys(kind for name in names[1:] for kind in self._find(name)[-1:]))
        for start in range(len(bases)):
            with suppress(TypeError):
                yield subclass(names[0], bases[start:], {_UNKNOWN: True})

    def _find(self, name: str) -> list[Any]:
        """A class in the task's `errors` is also found after it has moved to another module."""
        short = name.partition(":")[2].rpartition(".")[2]
        loaded = [kind for kind in find_classes(name, BaseException) if not hasattr(kind, STAND_IN)]
        return loaded or [kind for kind in self._known if kind.__name__ == short]
