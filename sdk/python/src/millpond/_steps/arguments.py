"""Keeps the parsed arguments of a typed task, so that no later run, and no failure task, generates a default again."""

import hashlib
import json
from contextlib import suppress

from .._records import Wire
from .._wire.json import encode
from .._wire.snapshot import SNAPSHOT_BYTES_MAX, Unsupported, restore, snapshot
from .._wire.typed import Types

_ORIGINS = "$origins"
"""By the digest of an annotation and its JSON, the arguments that were parsed from those."""


class ParsedArguments:
    def __init__(self, types: Types, stored: object, source: object, *, has_failure_task: bool) -> None:
        """`source` is what the failed job has stored, in a failure task."""
        self._types = types
        self._stored = stored if isinstance(stored, dict) else {}
        self._source = source if isinstance(source, dict) else {}
        self._has_failure_task = has_failure_task
        self._snapshots: Wire = {}
        self._origins: dict[str, list[str]] = {}
        self._size = 0

    @property
    def unsaved(self) -> Wire:
        return self._snapshots | {_ORIGINS: self._origins} if self._origins else self._snapshots

    @property
    def is_needed_by_failure_task(self) -> bool:
        return bool(self._origins)

    def load(self, parameter: str, field: str, value: object) -> object:
        """An argument without a usable snapshot is parsed in each run."""
        if self._types.is_plain(parameter):
            return self._types.load(parameter, field, value)
        if field in self._stored:
            with suppress(Unsupported):
                return restore(self._stored[field])
        parsed = self._parse(parameter, field, value)
        # It is taken at once, because the task can change the value before its first step.
        with suppress(Unsupported):
            taken = snapshot(parsed)
            self._size += len(encode(taken))
            if not self._stored and self._size <= SNAPSHOT_BYTES_MAX:
                self._snapshots[field] = taken
                if self._has_failure_task and not self._types.writes_as(parameter, parsed, value):
                    self._origins.setdefault(self._origin(parameter, value), []).append(field)
        return parsed

    def _parse(self, parameter: str, field: str, value: object) -> object:
        if self._source and (fields := self._source.get(_ORIGINS, {}).get(self._origin(parameter, value))):
            with suppress(Unsupported):
                return restore(self._source[fields.pop(0)])
        return self._types.load(parameter, field, value)

    def _origin(self, parameter: str, value: object) -> str:
        text = json.dumps([self._types.name_of(parameter), value], sort_keys=True)
        return hashlib.blake2b(text.encode(), digest_size=12).hexdigest()
