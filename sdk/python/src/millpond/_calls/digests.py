"""Summarizes a call's children, so that a later run can tell whether it passes the same ones in the same order."""

import hashlib
import json
from collections.abc import Iterable, Sequence
from typing import Any

from .._records import Wire
from .._send import PreparedJob

_BYTES = 6
# Other options, such as an ID or a start time, can be computed in each run.
_CONTENT = ("data", "group", "singleton_key", "dedup_key")
# The order of a dict can come from a set, and so differ between processes.
_encoder = json.JSONEncoder(sort_keys=True)


def digests_of(jobs: Sequence[PreparedJob[Any]]) -> Wire | None:
    """Returns None without children, or if one is invalid, which sending it reports."""
    if not jobs:
        return None
    try:
        digests = {"contents": _hashes([job.queue, *map(job.fields.get, _CONTENT)] for job in jobs)}
    except (TypeError, ValueError):
        return None
    if any(job.fields.get("id") for job in jobs):
        digests["ids"] = _hashes(str(job.fields.get("id")) for job in jobs)
    return digests


def is_reordered(digests: Wire, earlier: Wire) -> bool:
    """Returns whether the children are those of an earlier run in another order, by their contents or by their IDs."""
    pairs = ((digests[name], earlier[name]) for name in digests.keys() & earlier.keys())
    return any(own["unordered"] == other["unordered"] and own["ordered"] != other["ordered"] for own, other in pairs)


def _hashes(values: Iterable[object]) -> Wire:
    ordered = hashlib.sha256()
    total = 0
    for value in values:
        digest = hashlib.sha256(_encoder.encode(value).encode()).digest()
        ordered.update(digest)
        total += int.from_bytes(digest[:_BYTES], "big")
    return {"ordered": ordered.digest()[:_BYTES].hex(), "unordered": f"{total % 256**_BYTES:x}"}
