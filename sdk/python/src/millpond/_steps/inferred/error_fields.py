"""The fields of a step's error, as bounded JSON without credentials. Objects come back as read-only stand-ins."""

import itertools
import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from enum import Enum
from pathlib import PurePath
from types import ModuleType
from typing import Any

from ..._wire.error_attributes import attributes_of
from ..._wire.snapshot import Codec
from ..._wire.stored_error import Redactor

_REDACTED = "[redacted]"
# A task continues from such a token. Any other can be a credential with the name of its service.
_CURSORS = ("page", "paging", "pagination", "next", "continuation", "resume", "cursor", "sync", "idempotency")
_REDACTOR = Redactor(kept_tokens=_CURSORS)
_DEPTH_MAX = 7
_ITEMS_MAX = 100
_TEXT_LENGTH_MAX = 16_000
# In characters, of which each value uses a few.
_BUDGET = 64_000
_VALUE_COST = 20
# Other properties are not read, because they can do I/O.
_RESPONSE_FIELDS = (
    *("status_code", "status", "reason", "reason_phrase", "url", "headers", "ok", "is_success", "is_error"),
    *("is_client_error", "is_server_error", "is_redirect", "request"),
)
_REQUEST_FIELDS = ("method", "url", "real_url")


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


class StoredHeaders(Mapping[str, Any]):
    def __init__(self, items: dict[str, Any]) -> None:
        self._items = {name.lower(): value for name, value in items.items()}

    def __getitem__(self, name: str) -> Any:
        return self._items[name.lower()]

    def __iter__(self) -> Iterator[str]:
        return iter(self._items)

    def __len__(self) -> int:
        return len(self._items)


class FieldCodec(Codec):
    """A value that cannot be kept becomes None."""

    def __init__(self) -> None:
        self._budget = _BUDGET
        self._path: list[int] = []

    def dump(self, value: Any) -> object:
        self._budget -= _VALUE_COST
        if isinstance(value, str | bytes) and not isinstance(value, Enum):
            return super().dump(self._text(value))
        if value is None or type(value) in (int, bool):
            return value if not value or abs(value) < 1 << 128 else None
        # The outermost values are kept after a large one has used the budget.
        if id(value) in self._path or len(self._path) > (_DEPTH_MAX if self._budget > 0 else 1):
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
        if isinstance(value, PurePath) or name.upper().endswith("URL"):
            return self.dump(str(value).partition("?")[0])
        if isinstance(value, Mapping) or name == "HTTPMessage":
            is_headers = any(word in name for word in ("Header", "CaseInsensitive", "CIMultiDict", "HTTPMessage"))
            items = self._dump_container(dict(itertools.islice(value.items(), _ITEMS_MAX)))
            return ["headers", name, items] if is_headers else items
        if isinstance(value, list | tuple) and not hasattr(value, "_fields"):
            return self._dump_container(list(value))
        return ["object", name, self._dump_container(_data_of(value))]

    def load(self, dumped: Any) -> Any:
        try:
            return super().load(dumped)
        except (ValueError, TypeError, LookupError):
            return None

    def load_object(self, tag: str, name: str, state: list[Any]) -> Any:
        return StoredHeaders(*state) if tag == "headers" else StoredObject(name, *state)

    def _dump_container(self, value: Any) -> object:
        kind = type(value)
        if kind is dict:
            items = itertools.islice(value.items(), _ITEMS_MAX)
            return super().dump({name: _REDACTED if is_secret(name, item) else item for name, item in items})
        if kind in (list, tuple) and len(value) == 2 and is_secret(*value):
            return super().dump(kind([value[0], _REDACTED]))
        return super().dump(
            kind(itertools.islice(value, _ITEMS_MAX)) if kind in (list, tuple, set, frozenset) else value
        )

    def _text(self, value: str | bytes) -> str | bytes:
        if isinstance(value, bytes):
            return str(self._text(value[: 2 * _TEXT_LENGTH_MAX].decode("latin-1"))).encode("latin-1")
        length = min(max(self._budget, 100), _TEXT_LENGTH_MAX)
        text = _REDACTOR.redact(value[: 2 * length])[:length]
        self._budget -= len(text)
        return text


def redacted_tokens(error: BaseException) -> list[str]:
    """Returns the redacted fields that may be no credential, such as `upload_token`."""
    return [
        name for name, value in attributes_of(error).items() if name.lower().endswith("token") and value == _REDACTED
    ]


def is_secret(name: object, value: object) -> bool:
    text = name.decode("latin-1") if isinstance(name, bytes) else name
    return isinstance(text, str) and value is not None and not isinstance(value, bool) and _REDACTOR.is_secret(text)


def has_credential(text: str) -> bool:
    return _REDACTOR.redact(text) != text


def _data_of(value: Any) -> dict[str, Any]:
    """Leaves out the headers and body of a request, and the settings of a client, where credentials have any name."""
    kind = type(value)
    found = value._asdict() if isinstance(value, tuple) and hasattr(value, "_asdict") else attributes_of(value)
    names: tuple[str, ...]
    if kind.__name__.endswith("Response") and found.keys() & {"headers", "_headers"}:
        names = (*_RESPONSE_FIELDS, "text", "content") if isinstance(found.get("_content"), bytes) else _RESPONSE_FIELDS
    elif "Request" in kind.__name__ and "method" in found:
        names = _REQUEST_FIELDS
    elif callable(value) or isinstance(value, ModuleType) or hasattr(kind, "close") or hasattr(kind, "aclose"):
        names = ()
    else:
        return {name: item for name, item in found.items() if not name.startswith("_")}
    data = {}
    for name in names:
        with suppress(Exception):
            item = getattr(value, name)
            data[name] = str(item).partition("?")[0] if name.endswith("url") else item
    return data
