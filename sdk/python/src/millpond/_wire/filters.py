"""Checks the filters of destructive calls. An older server takes a null or empty one to match every job."""

from typing import Any

from .._errors import invalid_field

_ADVICE = "omit a filter that should not apply"


def check_filters(body: dict[str, Any], *filters: str) -> dict[str, Any]:
    """Returns `body`, unless it has one of the `filters` without a value."""
    for name in filters:
        if name not in body:
            continue
        if body[name] is None:
            raise invalid_field(name, None, f"a value; {_ADVICE}")
        if not _has_scalar(body[name]):
            raise invalid_field(name, body[name], f"a value to compare; {_ADVICE}")
    return body


def _has_scalar(value: object) -> bool:
    if isinstance(value, dict):
        return any(map(_has_scalar, value.values()))
    if isinstance(value, list):
        return any(map(_has_scalar, value))
    return True
