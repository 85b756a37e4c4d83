"""Summarizes a call's children, so that a later run can tell whether it passes the same ones in the same order."""

import hashlib
import json
from collections.abc import Sequence
from typing import Any

from .._records import Wire
from .._send import PreparedJob

_BYTES = 6
# Other options, such as an ID or a start time, can be computed in each run without changing a child's result.
_IDENTITY = ("data", "group", "singleton_key", "dedup_key")
# The order of a dict can come from a set, and so differ between processes.
_encoder = json.JSONEncoder(sort_keys=True)


def digests_of(jobs: Sequence[PreparedJob[Any]]) -> Wire | None:
    """Returns None for a single child, or if one is invalid, which sending it reports."""
    if len(jobs) < 2:
        return None
    ordered = hashlib.sha256()
    total = 0
    for job in jobs:
        try:
            identity = _encoder.encode([job.queue, *map(job.fields.get, _IDENTITY)])
        except (TypeError, ValueError):
            return None
        digest = hashlib.sha256(identity.encode()).digest()
        ordered.update(digest)
        total += int.from_bytes(digest[:_BYTES], "big")
    return {"ordered": ordered.digest()[:_BYTES].hex(), "unordered": f"{total % 256**_BYTES:x}"}
