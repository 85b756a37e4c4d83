"""The data in the objects of a step's error, and which of it is a credential that viewers must not see."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import PurePath
from types import ModuleType
from typing import Any

from .._wire.error_attributes import attributes_of
from .._wire.stored_error import Redactor

# A task continues from such a token. Any other can be a credential with the name of its service.
_CURSORS = ("page", "paging", "pagination", "next", "continuation", "resume", "cursor", "sync", "idempotency")
REDACTOR = Redactor(kept_tokens=_CURSORS)
# Other properties are not read, because they can do I/O.
_RESPONSE_FIELDS = (
    *("status_code", "status", "reason", "reason_phrase", "url", "headers", "ok", "is_success", "is_error"),
    *("is_client_error", "is_server_error", "is_redirect", "request"),
)
_REQUEST_FIELDS = ("method", "url", "real_url")


class StoredHeaders(Mapping[str, Any]):
    def __init__(self, items: dict[str, Any]) -> None:
        self._items = {name.lower(): value for name, value in items.items()}

    def __getitem__(self, name: str) -> Any:
        return self._items[name.lower()]

    def __iter__(self) -> Iterator[str]:
        return iter(self._items)

    def __len__(self) -> int:
        return len(self._items)


def is_secret(name: object, value: object) -> bool:
    text = name.decode("latin-1") if isinstance(name, bytes) else name
    return isinstance(text, str) and value is not None and not isinstance(value, bool) and REDACTOR.is_secret(text)


def has_credential(text: str) -> bool:
    return REDACTOR.redact(text) != text


def is_address(value: object) -> bool:
    return isinstance(value, PurePath) or type(value).__name__.upper().endswith("URL")


def is_headers(value: object) -> bool:
    name = type(value).__name__
    has_items = isinstance(value, Mapping) or name == "HTTPMessage"
    return has_items and any(word in name for word in ("Header", "CaseInsensitive", "CIMultiDict", "HTTPMessage"))


def fields_of(value: Any) -> dict[str, Any]:
    return dict(value._asdict()) if isinstance(value, tuple) and hasattr(value, "_asdict") else attributes_of(value)


def data_of(value: Any, convert_url: Callable[[object], object]) -> dict[str, Any]:
    """Leaves out the headers and body of a request, and the settings of a client, where credentials have any name."""
    kind = type(value)
    found = fields_of(value)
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
            data[name] = convert_url(item) if name.endswith("url") else item
    return data
