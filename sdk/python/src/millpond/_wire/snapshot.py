"""Writes a parsed value as JSON, and restores it without running its validators or default factories again.

A snapshot can name only the value types below, and models, dataclasses, named tuples and enums that are already loaded.
"""

import base64
import dataclasses
import functools
import math
import sys
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

from .._errors import MillpondError
from .json import copy_json, encode

# With the rest of a request, below the default limit of nginx.
SNAPSHOT_BYTES_MAX = 900 << 10
_SHORT_BYTES = 300
_SCALARS: dict[type, tuple[Callable[[Any], object], Callable[[Any], object]]] = {
    **{kind: (str, kind) for kind in (UUID, Decimal, float, complex)},
    **{kind: (str, kind.fromisoformat) for kind in (datetime, date, time)},
    timedelta: (lambda value: [value.days, value.seconds, value.microseconds], lambda parts: timedelta(*parts)),
    bytes: (lambda value: base64.b64encode(value).decode(), base64.b64decode),
}
_SCALAR_LOADERS = {kind.__name__: load for kind, (_, load) in _SCALARS.items()}
_COLLECTIONS = {kind.__name__: kind for kind in (list, tuple, set, frozenset)}
# Their classes are created from their text.
_TEXT_MODULES = ("pathlib", "pathlib._local", "ipaddress", "pydantic.networks", "zoneinfo", "fractions")


class Unsupported(Exception):
    """The value has no snapshot, or the snapshot no longer fits its class."""


def snapshot(value: object, codec: "type[Codec] | None" = None) -> object:
    try:
        dumped = (codec or Codec)().dump(value)
        text = encode(dumped)
        # Only a long text can be nested too deeply, or have a number that is too large.
        if len(text) > _SHORT_BYTES:
            copy_json("value", [[dumped]])
    except (MillpondError, RecursionError, ValueError, AttributeError):
        raise Unsupported from None
    if len(text) > SNAPSHOT_BYTES_MAX:
        raise Unsupported
    return dumped


def restore(dumped: object, codec: "type[Codec] | None" = None) -> Any:
    try:
        return (codec or Codec)().load(dumped)
    except (ValueError, TypeError, LookupError, AttributeError):
        raise Unsupported from None


def class_name(kind: type) -> str:
    return f"{kind.__module__}:{kind.__qualname__}"


def class_at(name: str) -> type | None:
    """Returns the class to which a loaded module and a qualified name lead."""
    module, _, path = name.partition(":")
    found = functools.reduce(
        lambda it, part: getattr(it, "__dict__", {}).get(part), path.split("."), sys.modules.get(module)
    )
    return found if isinstance(found, type) else None


def find_classes(name: str, base: type) -> list[Any]:
    """Returns the loaded subclasses with this name. A function or a factory can have created several."""
    if found := class_at(name):
        return [found] if issubclass(found, base) else []
    module, _, path = name.partition(":")
    classes = {id(base): base}
    pending = [base]
    while pending:
        subclasses: list[type] = type.__subclasses__(pending.pop())
        children = [kind for kind in subclasses if id(kind) not in classes]
        classes |= {id(kind): kind for kind in children}
        pending += children
    return [kind for kind in classes.values() if kind.__qualname__ == path and kind.__module__ == module]


class Codec:
    """A value other than a JSON scalar becomes a list that starts with a tag."""

    def dump(self, value: Any) -> object:
        kind = type(value)
        if value is None or kind in (str, bool, int) or (kind is float and math.isfinite(value)):
            return value
        if kind is datetime and isinstance(value.tzinfo, ZoneInfo):
            return ["zoned", str(value), value.tzinfo.key]
        if kind in _SCALARS:
            return [kind.__name__, _SCALARS[kind][0](value)]
        if kind in _COLLECTIONS.values():
            return [kind.__name__, *map(self.dump, value)]
        if kind is dict:
            return ["dict", *(self.dump(part) for pair in value.items() for part in pair)]
        if issubclass(kind, Enum):
            return ["enum", class_name(kind), self.dump(value.value)]
        return self.dump_object(value)

    def dump_object(self, value: Any) -> object:
        kind = type(value)
        if kind.__module__ in _TEXT_MODULES:
            return ["text", class_name(kind), str(value)]
        if hasattr(kind, "model_construct"):
            fields = {name: getattr(value, name) for name in kind.model_fields}
            state = fields, value.model_fields_set, value.model_extra, value.__pydantic_private__
            return ["model", class_name(kind), *map(self.dump, state)]
        if dataclasses.is_dataclass(kind):
            fields = {each.name: getattr(value, each.name, None) for each in dataclasses.fields(kind)}
            return ["dataclass", class_name(kind), self.dump(fields | getattr(value, "__dict__", {}))]
        if issubclass(kind, tuple) and hasattr(kind, "_fields"):
            return ["namedtuple", class_name(kind), self.dump(value._asdict())]
        raise Unsupported

    def load(self, dumped: Any) -> Any:
        if not isinstance(dumped, list):
            return dumped
        tag, *parts = dumped
        if tag in _SCALAR_LOADERS:
            return _SCALAR_LOADERS[tag](*parts)
        values = list(map(self.load, parts))
        if tag in _COLLECTIONS:
            return _COLLECTIONS[tag](values)
        if tag == "dict":
            return dict(zip(values[::2], values[1::2], strict=True))
        if tag == "zoned":
            return datetime.fromisoformat(values[0]).astimezone(ZoneInfo(values[1]))
        if tag == "enum":
            [kind] = find_classes(values[0], Enum)
            return kind(values[1])
        return self.load_object(tag, values[0], values[1:])

    def load_object(self, tag: str, name: str, state: list[Any]) -> Any:
        [kind] = find_classes(name, object)
        if tag == "text" and kind.__module__ in _TEXT_MODULES:
            return kind(*state)
        if tag == "namedtuple" and issubclass(kind, tuple):
            return kind(**state[0])
        return _model(kind, *state) if tag == "model" else _dataclass(kind, *state)


def _model(kind: Any, stored: dict[str, Any], fields_set: set[str], extra: object, private: object) -> object:
    """A field that a deploy has added gets its default."""
    fields: dict[str, Any] = {}
    for name, field in kind.model_fields.items():
        is_stored = name in stored or field.is_required()
        fields[name] = (
            stored[name] if is_stored else field.get_default(call_default_factory=True, validated_data=fields)
        )
    model = object.__new__(kind)
    state = {"__dict__": fields, "__pydantic_fields_set__": fields_set & fields.keys()}
    model.__setstate__(state | {"__pydantic_extra__": extra, "__pydantic_private__": private})
    return model


def _dataclass(kind: Any, stored: dict[str, Any]) -> object:
    if any(field.name not in stored for field in dataclasses.fields(kind)):
        raise Unsupported
    instance = object.__new__(kind)
    for name, value in stored.items():
        object.__setattr__(instance, name, value)
    return instance
