"""Keeps the parsed arguments of a typed task, so that no later run validates them or generates a default again."""

from contextlib import suppress

from .._records import Wire
from .._wire.json import encode
from .._wire.snapshot import SNAPSHOT_BYTES_MAX, Unsupported, restore, snapshot
from .._wire.typed import Types


class ParsedArguments:
    def __init__(self, types: Types, stored: object) -> None:
        self.snapshots: Wire = {}
        self._types = types
        self._stored = stored if isinstance(stored, dict) else {}
        self._size = 0

    def load(self, parameter: str, field: str, value: object) -> object:
        """An argument without a usable snapshot is parsed in each run."""
        if self._types.is_plain(parameter):
            return self._types.load(parameter, field, value)
        if field in self._stored:
            with suppress(Unsupported):
                return restore(self._stored[field])
        parsed = self._types.load(parameter, field, value)
        # It is taken at once, because the task can change the value before its first step.
        with suppress(Unsupported):
            taken = snapshot(parsed)
            self._size += len(encode(taken))
            if not self._stored and self._size <= SNAPSHOT_BYTES_MAX:
                self.snapshots[field] = taken
        return parsed
