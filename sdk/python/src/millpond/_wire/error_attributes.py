"""The public attributes of an exception that are JSON, bounded and without credentials, for a caller in any language."""

import math
from contextlib import suppress
from enum import Enum
from types import MemberDescriptorType
from typing import Any

from .stored_error import Redactor

_REDACTOR = Redactor()
_RESERVED = ("name", "message", "stack", "cause")
_ATTRIBUTES_MAX = 32
_DEPTH_MAX = 7
_TEXT_LENGTH_MAX = 1_000
# For each attribute, in characters, of which each value uses a few.
_BUDGET = 4_000
_VALUE_COST = 10


def attributes_of(value: object) -> dict[str, Any]:
    """Returns what is in the object's `__dict__` and slots."""
    found = dict(getattr(value, "__dict__", {}))
    for kind in type(value).__mro__:
        for name, member in vars(kind).items():
            if isinstance(member, MemberDescriptorType):
                with suppress(AttributeError):
                    found[name] = member.__get__(value)
    return {name: item for name, item in found.items() if not name.startswith("__")}


def public_attributes(error: BaseException) -> dict[str, object]:
    """Leaves out an attribute that is None, too large, or not JSON throughout."""
    found: dict[str, Any] = {}
    # An exception's own attributes can raise anything.
    with suppress(Exception):
        found = attributes_of(error)
    # SQLAlchemy keeps the values that it was told to hide.
    hidden = ("params",) if found.get("hide_parameters") is True else ()
    kept: dict[str, object] = {}
    for name, value in found.items():
        is_public = not name.startswith("_") and name not in (*_RESERVED, *hidden)
        if is_public and value is not None and len(kept) < _ATTRIBUTES_MAX:
            with suppress(Exception):
                kept |= _Copier().copy({name: value}, 0)
    return kept


class _Copier:
    def __init__(self) -> None:
        self._budget = _BUDGET

    def copy(self, value: object, depth: int, label: object = None) -> Any:
        """`label` is the value's key, or the item before it, as in a header or a command."""
        self._budget -= _VALUE_COST
        if self._budget < 0 or depth > _DEPTH_MAX:
            raise ValueError("too large")
        if isinstance(value, Enum):
            value = value.value
        if value is None or isinstance(value, bool):
            return value
        if isinstance(label, str) and _REDACTOR.is_secret(label[-_TEXT_LENGTH_MAX:]):
            return "[redacted]"
        if isinstance(value, str):
            text = _REDACTOR.redact(value[: 2 * _TEXT_LENGTH_MAX])[:_TEXT_LENGTH_MAX]
            self._budget -= len(text)
            return text
        if (type(value) is int and value.bit_length() <= 64) or (type(value) is float and math.isfinite(value)):
            return value
        if isinstance(value, dict) and all(isinstance(key, str) for key in value):
            return {self.copy(key, depth): self.copy(item, depth + 1, key) for key, item in value.items()}
        if isinstance(value, list | tuple):
            labels = getattr(value, "_fields", None) or (None, *value)
            return [self.copy(item, depth + 1, label) for label, item in zip(labels, value, strict=False)]
        raise ValueError("not JSON")
