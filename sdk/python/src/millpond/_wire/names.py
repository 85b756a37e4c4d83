"""Generated IDs, and names as parts of a path."""

import os
import re
import time
from uuid import UUID

from .._errors import invalid_field

_NAME = re.compile(r"(?!\.\.?$)[A-Za-z0-9_.~-]{1,255}")


def new_id() -> str:
    """Returns a UUIDv7 with a fraction of a millisecond. Ascending IDs save the server a read."""
    milliseconds, rest = divmod(max(time.time_ns(), 0), 1_000_000)
    random = int.from_bytes(os.urandom(8)) >> 2
    return str(UUID(int=milliseconds << 80 | 7 << 76 | (rest * 4096 // 1_000_000) << 64 | 2 << 62 | random))


def retry_key() -> str:
    """Returns an idempotency key that the server keeps for only ten minutes."""
    return f"millpond-retry-{new_id()}"


def check_name(field: str, name: object) -> str:
    if not isinstance(name, str) or not _NAME.fullmatch(name):
        raise invalid_field(field, name, "1 to 255 letters, digits and _.~-")
    return name


def check_id(id: object) -> str:
    try:
        return str(UUID(str(id)))
    except ValueError:
        raise invalid_field("id", id, "a UUID") from None
