"""The fields of a step's error, as bounded JSON without credentials. Objects come back as read-only stand-ins."""

import itertools
import json
from collections.abc import Iterable, Mapping
from enum import Enum
from typing import Any, NamedTuple

from ..._wire.error_attributes import attributes_of
from ..._wire.snapshot import Codec
from ..error_data import REDACTOR, StoredHeaders, data_of, is_address, is_headers, is_secret

_REDACTED = "[redacted]"
_DEPTH_MAX = 7
_TEXT_LENGTH_MAX = 16_000
_VALUE_COST = 20


class Bounds(NamedTuple):
    items_max: int
    budget: int
    """In characters, of which each value uses a few."""


class StoredObject:
    """The data of an object in a replayed error, such as an HTTP response."""

    def __init__(self, name: str, fields: dict[str, Any]) -> None:
        vars(self).update(fields, _name=name)

    def __getattr__(self, name: str) -> Any:
        raise AttributeError(f"{self!r} has no {name!r}: a step's error keeps only data, so read that inside the step")

    def __repr__(self) -> str:
        return f"<stored {vars(self).get('_name')}>"

    def __bool__(self) -> bool:
        # As a response of Requests is.
        return bool(vars(self).get("ok", True))

    def json(self) -> Any:
        return json.loads(self.text)


class FieldCodec(Codec):
    """A value that cannot be kept becomes None."""

    def __init__(self, bounds: Bounds) -> None:
        self.has_cut = False
        """Whether a collection has lost items."""
        self._items_max = bounds.items_max
        self._budget = bounds.budget
        self._path: list[int] = []

    def dump(self, value: Any) -> object:
        self._budget -= _VALUE_COST
        if isinstance(value, str | bytes) and not isinstance(value, Enum):
            return super().dump(self._text(value))
        if value is None or type(value) in (int, bool):
            return value if not value or abs(value) < 1 << 128 else None
        # The outermost values are kept after a large one has used the budget.
        if id(value) in self._path or len(self._path) > (_DEPTH_MAX if self._budget > 0 else 1):
            self.has_cut |= self._budget <= 0
            return None
        self._path.append(id(value))
        try:
            return self._dump_container(value)
        except Exception:  # noqa: BLE001 - an object's own methods can raise anything
            return None
        finally:
            self._path.pop()

    def dump_object(self, value: Any) -> object:
        name = type(value).__name__
        if is_address(value):
            return self.dump(_without_query(value))
        if isinstance(value, Mapping) or name == "HTTPMessage":
            items = self._dump_container(dict(self.first_of(value.items())))
            return ["headers", name, items] if is_headers(value) else items
        if isinstance(value, list | tuple) and not hasattr(value, "_fields"):
            return self._dump_container(list(value))
        return ["object", name, self._dump_container(data_of(value, _without_query))]

    def load(self, dumped: Any) -> Any:
        try:
            return super().load(dumped)
        except (ValueError, TypeError, LookupError):
            return None

    def load_object(self, tag: str, name: str, state: list[Any]) -> Any:
        return StoredHeaders(*state) if tag == "headers" else StoredObject(name, *state)

    def first_of(self, items: Iterable[Any]) -> list[Any]:
        first = list(itertools.islice(items, self._items_max + 1))
        self.has_cut |= len(first) > self._items_max
        return first[: self._items_max]

    def _dump_container(self, value: Any) -> object:
        kind = type(value)
        if kind is dict:
            items = self.first_of(value.items())
            return super().dump({name: _REDACTED if is_secret(name, item) else item for name, item in items})
        if kind in (list, tuple) and len(value) == 2 and is_secret(*value):
            return super().dump(kind([value[0], _REDACTED]))
        return super().dump(kind(self.first_of(value)) if kind in (list, tuple, set, frozenset) else value)

    def _text(self, value: str | bytes) -> str | bytes:
        if isinstance(value, bytes):
            return str(self._text(value[: 2 * _TEXT_LENGTH_MAX].decode("latin-1"))).encode("latin-1")
        length = min(max(self._budget, 100), _TEXT_LENGTH_MAX)
        text = REDACTOR.redact(value[: 2 * length])[:length]
        self._budget -= len(text)
        return text


def _without_query(url: object) -> str:
    return str(url).partition("?")[0]


def redacted_tokens(error: BaseException) -> list[str]:
    """Returns the redacted fields that may be no credential, such as `upload_token`."""
    return [
        name for name, value in attributes_of(error).items() if name.lower().endswith("token") and value == _REDACTED
    ]
