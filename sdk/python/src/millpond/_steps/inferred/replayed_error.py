"""Stores a step's exception, and creates it again for later runs, so that their `except` blocks take the same path.

Only exception classes that are already loaded are used, and their own `__init__` does not run.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from types import BuiltinFunctionType
from typing import Any, cast

from ..._records import Wire, replay_of
from ..._wire.error_attributes import attributes_of
from ..._wire.snapshot import class_name, find_classes
from ..._wire.stored_error import message_of
from .error_fields import FieldCodec

_VALIDATION_ERROR = "pydantic_core._pydantic_core:ValidationError"
_UNKNOWN = "_millpond_is_unknown"
_STAND_IN = "_millpond_is_stand_in"
_MEMBERS_MAX = 100


def dump_error(error: BaseException) -> object:
    return _ErrorCodec(()).dump(error)


def load_error(entry: Wire, known: Sequence[type[BaseException]]) -> BaseException:
    error = _ErrorCodec(known).load(replay_of(entry).get("error"))
    stored = entry["error"] if isinstance(entry.get("error"), dict) else {}
    if not isinstance(error, Exception):
        error = _subclass(f"millpond:{stored.get('name')}", [Exception], {_UNKNOWN: True})(stored.get("message"))
    vars(error)["__notes__"] = [f"\nStep {entry['name']!r} raised this in an earlier run:\n{stored.get('stack', '')}"]
    return cast(BaseException, error)


def is_unknown(error: BaseException | None) -> bool:
    """Returns whether a replayed error, or a member of its group, has only the base classes of the original."""
    members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    return hasattr(type(error), _UNKNOWN) or any(map(is_unknown, members))


class _ErrorCodec(FieldCodec):
    def __init__(self, known: Sequence[type[BaseException]]) -> None:
        super().__init__()
        self._known = known

    def dump_object(self, value: Any) -> object:
        if not isinstance(value, BaseException):
            return super().dump_object(value)
        names = [class_name(kind) for kind in type(value).__mro__ if issubclass(kind, BaseException)]
        fields = attributes_of(value)
        with suppress(Exception):
            # A class that holds a native object, as Psycopg's do, offers its data here.
            _, _, state = cast(tuple[Any, ...], value.__reduce__())
            fields |= {name: item for name, item in state.items() if name in fields}
        args: Sequence[object] = value.args
        members: Sequence[object] = ()
        if isinstance(value, AttributeError):
            # It can be any object of the application.
            fields.pop("obj", None)
        if isinstance(value, BaseExceptionGroup):
            args = [fields.pop("message")]
            members = fields.pop("exceptions")
        if names[0] == _VALIDATION_ERROR:
            args = _validation_arguments(value)
        parts = [self.dump(part) for part in (message_of(value), fields, tuple(args), value.__cause__)]
        return ["error", "\n".join(names), *parts, *map(self.dump, members[:_MEMBERS_MAX])]

    def load_object(self, tag: str, name: str, state: list[Any]) -> Any:
        if tag != "error":
            return super().load_object(tag, name, state)
        message, fields, args, cause, *members = state
        names = name.split("\n")
        if members:
            args = (args[0] if args else message, [each for each in members if each is not None])
        for kind in self._classes(names):
            with suppress(Exception):
                error = _create(kind, message, args or (), fields or {})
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
                yield _subclass(names[0], found, {})
        yield from reversed(found)
        bases = list(dict.fromkeys(kind for name in names[1:] for kind in self._find(name)[-1:]))
        for start in range(len(bases)):
            with suppress(TypeError):
                yield _subclass(names[0], bases[start:], {_UNKNOWN: True})

    def _find(self, name: str) -> list[Any]:
        """A class in the task's `errors` is also found after it has moved to another module."""
        short = name.partition(":")[2].rpartition(".")[2]
        loaded = [kind for kind in find_classes(name, BaseException) if not hasattr(kind, _STAND_IN)]
        return loaded or [kind for kind in self._known if kind.__name__ == short]


def _subclass(name: str, bases: list[Any], members: dict[str, Any]) -> Any:
    module, _, path = name.partition(":")
    return type(
        path.rpartition(".")[2], tuple(bases), {"__module__": module, "__qualname__": path, _STAND_IN: True} | members
    )


def _create(kind: Any, message: str, args: tuple[Any, ...], fields: dict[str, Any]) -> Any:
    if hasattr(kind, "from_exception_data"):
        return _validation_error(kind, *args)
    error, overrides = _instantiate(kind, args, fields)
    if message_of(error) != message:
        overrides["__str__"] = lambda _: message
    if overrides:
        with suppress(TypeError):
            return _instantiate(_subclass(class_name(kind), [kind], overrides), args, fields)[0]
    return error


def _instantiate(kind: Any, args: tuple[Any, ...], fields: dict[str, Any]) -> tuple[Any, dict[str, Any]]:
    """Also returns the fields that are read-only, as those of an extension's class can be."""
    native = next(base for base in kind.__mro__ if isinstance(base.__new__, BuiltinFunctionType))
    error = native.__new__(kind, *args)
    read_only = {}
    for name, value in {"args": args, **fields}.items():
        # An OSError prints a file name of None, once that has been set.
        if value is None and isinstance(error, OSError) and hasattr(OSError, name):
            continue
        try:
            BaseException.__setattr__(error, name, value)
        except (AttributeError, TypeError):
            read_only[name] = value
    return error, read_only


def _validation_arguments(error: Any) -> list[object]:
    """Pydantic keeps the details outside the exception's attributes."""
    return [error.title, [(each["type"], each["msg"], list(each["loc"])) for each in error.errors()]]


def _validation_error(kind: Any, title: str, details: list[Any]) -> Any:
    from pydantic_core import PydanticCustomError

    lines = [
        {"type": PydanticCustomError(code, text), "loc": tuple(path), "input": None} for code, text, path in details
    ]
    return kind.from_exception_data(title, lines)
