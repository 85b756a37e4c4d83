"""Takes an exception apart, and creates it again without running its own `__init__`."""

from collections.abc import Sequence
from contextlib import suppress
from types import BuiltinFunctionType
from typing import Any, NamedTuple, cast

from .._records import Wire
from .._wire.error_attributes import attributes_of
from .._wire.snapshot import class_name
from .._wire.stored_error import message_of

STAND_IN = "_millpond_is_stand_in"
"""An attribute of the classes that are created here."""

_VALIDATION_ERROR = "pydantic_core._pydantic_core:ValidationError"


class ErrorState(NamedTuple):
    fields: dict[str, Any]
    args: tuple[object, ...]
    members: Sequence[object]
    """Those of a group."""


def state_of(error: Any) -> ErrorState:
    fields = attributes_of(error)
    with suppress(Exception):
        # A class that holds a native object, as Psycopg's do, offers its data here.
        _, _, state = cast(tuple[Any, ...], error.__reduce__())
        fields |= {name: item for name, item in state.items() if name in fields}
    args: Sequence[object] = error.args
    members: Sequence[object] = ()
    if isinstance(error, AttributeError):
        # It can be any object of the application.
        fields.pop("obj", None)
    if isinstance(error, BaseExceptionGroup):
        args = [fields.pop("message")]
        members = fields.pop("exceptions")
    if class_name(type(error)) == _VALIDATION_ERROR:
        args = _validation_arguments(error)
    return ErrorState(fields, tuple(args), members)


def note_origin(error: BaseException, entry: Wire, when: str) -> None:
    stored = entry["error"] if isinstance(entry.get("error"), dict) else {}
    origin = f"\nStep {entry['name']!r} raised this{when}:\n{stored.get('stack', '')}"
    vars(error)["__notes__"] = [*vars(error).get("__notes__", ()), origin]


def subclass(name: str, bases: list[Any], members: dict[str, Any]) -> Any:
    module, _, path = name.partition(":")
    return type(
        path.rpartition(".")[2], tuple(bases), {"__module__": module, "__qualname__": path, STAND_IN: True} | members
    )


def create_error(kind: Any, message: str, args: tuple[Any, ...], fields: dict[str, Any], lost: object = None) -> Any:
    """`lost` stands in for the inputs of a validation error."""
    if hasattr(kind, "from_exception_data"):
        return _validation_error(kind, lost, *args)
    error, overrides = _instantiate(kind, args, fields)
    if message_of(error) != message:
        overrides["__str__"] = lambda _: message
    if overrides:
        with suppress(TypeError):
            return _instantiate(subclass(class_name(kind), [kind], overrides), args, fields)[0]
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


def _validation_error(kind: Any, lost: object, title: str, details: list[Any]) -> Any:
    from pydantic_core import PydanticCustomError

    lines = [
        {"type": PydanticCustomError(code, text), "loc": tuple(path), "input": lost} for code, text, path in details
    ]
    return kind.from_exception_data(title, lines)
