"""JSON values. `json.dumps` alone would turn keys into strings silently, and not say where a bad value is."""

import json
import math
import re

from .._errors import InvalidReportError, MillpondError, invalid_field

# The server allows 60 levels, of which a task's payload uses two.
_DEPTH_MAX = 58
_INTEGER_BITS_MAX = 1023
_SURROGATE = re.compile("[\ud800-\udfff]")
_encoder = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"))


def encode(value: object) -> bytes:
    return _encoder.encode(value).encode()


def valid_text(text: str) -> str:
    """Replaces lone surrogates, which the server refuses."""
    return _SURROGATE.sub("\ufffd", text)


def copy_json(field: str, value: object, *, repair: bool = False) -> object:
    """Returns a deep copy of a JSON value, so that later changes do not reach the job. An error names the bad part.

    With `repair`, lone surrogates are replaced instead of refused.
    """
    return _copy(value, [field], repair)


def copy_report(field: str, value: object, bytes_max: int, *, may_be_none: bool = True) -> object:
    """Copies a chunk or progress. A retry would repeat the task's effects, only to report the same value."""
    try:
        copy = copy_json(field, value, repair=True)
        if len(encode(copy)) > bytes_max or (copy is None and not may_be_none):
            exception = "" if may_be_none else ", other than None"
            raise invalid_field(field, value, f"JSON of at most {bytes_max} bytes{exception}")
    except MillpondError as error:
        raise InvalidReportError(error.code, error.message, field=error.field, value=error.value) from None
    return copy


def _copy(value: object, path: list[object], repair: bool) -> object:
    if value is None:
        return None
    if isinstance(value, str):
        if value.isascii() or not _SURROGATE.search(value):
            return value
        if not repair:
            raise _invalid(path, value, "text without lone surrogates")
        return valid_text(value)
    if isinstance(value, int | float):
        if value.bit_length() > _INTEGER_BITS_MAX if isinstance(value, int) else not math.isfinite(value):
            raise _invalid(path, value, "a finite number in the range of a 64-bit float")
        return value
    if not isinstance(value, dict | list | tuple):
        raise _invalid(path, value, f"JSON (None, bool, int, float, str, list or dict), not {type(value).__name__}")
    if len(path) > _DEPTH_MAX:
        raise _invalid(path[:1], value, f"at most {_DEPTH_MAX} levels of nesting, and no cycle")
    if not isinstance(value, dict):
        return [_copy(item, [*path, index], repair) for index, item in enumerate(value)]
    for key in value:
        if not isinstance(key, str):
            raise _invalid(path, value, f"JSON, whose keys are str, not {type(key).__name__}")
    return {_copy(key, path, repair): _copy(item, [*path, key], repair) for key, item in value.items()}


def _invalid(path: list[object], value: object, expected: str) -> MillpondError:
    return invalid_field(str(path[0]) + "".join(f"[{key!r}]" for key in path[1:]), value, expected)
