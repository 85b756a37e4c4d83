"""Numbers the equal jobs of a batch, so that they get different IDs, and the same ones when their sender runs again."""

import hashlib
import json
import threading
from uuid import UUID, uuid5

from .._records import Wire
from .._step_call import running_try
from .._wire.json import encode

# Leaves half of the server's range for counting.
_OFFSET_BITS = 52
_OLDER_SERVER_RANGE = 1 << 32


class Repeats:
    def __init__(self, member_id: str | None = None) -> None:
        """Takes the ID of the member that adds the jobs, if a member does."""
        self._member_id = member_id
        self._counts: dict[bytes, int] = {}
        self._lock = threading.Lock()

    def number(self, offered: Wire, sent: Wire, *, is_inline: bool) -> Wire:
        """Identifies a job as it was `offered`, because middleware can add a value that varies."""
        if offered.get("id") is not None:
            return sent
        # Jobs that are equal for the server must be equal here, or it would drop one as a duplicate.
        content = json.dumps([offered["queue"], offered.get("data"), _keys(offered)], sort_keys=True)
        identity = hashlib.blake2b(content.encode(), digest_size=12).digest()
        repeat = self._next(identity)
        # Without a lease, the server cannot tell one member's jobs from another's.
        if is_inline and self._member_id:
            return sent | {"id": str(uuid5(UUID(self._member_id), f"{identity.hex()} {repeat}"))}
        return sent | {"repeat": repeat}

    def _next(self, identity: bytes) -> int:
        """A later run skips the steps that are stored, so each step counts on its own, in its own range."""
        counts = self._counts
        offset = 0
        if (step := running_try.get()) and step.job_id == self._member_id:
            counts = step.added
            offset = int(hashlib.sha256(step.identity.encode()).hexdigest()[: _OFFSET_BITS // 4], 16)
        with self._lock:
            counts[identity] = counts.get(identity, -1) + 1
            return offset + counts[identity]


def with_digest(offered: Wire, sent: Wire, *, is_sql: bool) -> Wire:
    """Lets the server recognize a repeat of a job that middleware or a codec changes, or that PostgreSQL reformats."""
    if is_sql:
        return sent | {"digest": _digest(offered)}
    if sent is not offered and (digest := _digest(offered)) != _digest(sent):
        return sent | {"digest": digest}
    return sent


def for_older_server(job: Wire) -> Wire:
    """It has no `digest` and a smaller `repeat`. Jobs that middleware has made equal must still differ."""
    older = {name: value for name, value in job.items() if name != "digest"}
    if "repeat" in job:
        older["repeat"] = (job["repeat"] + int(job.get("digest", "0"), 16)) % _OLDER_SERVER_RANGE
    return older


def _keys(job: Wire) -> list[object]:
    return [key or "" for key in (job.get("singleton_key"), job.get("dedup_key"), (job.get("group") or {}).get("id"))]


def _digest(job: Wire) -> str:
    """Returns what the server computes for a job that has no `digest`."""
    data = b"" if job.get("data") is None else encode(job["data"])
    parts = [job["queue"].encode(), data, *(str(key).encode() for key in _keys(job))]
    return hashlib.sha256(b"".join(len(part).to_bytes(8) + part for part in parts)).hexdigest()
