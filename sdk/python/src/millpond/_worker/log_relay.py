"""Passes the supervisor's log records to a process, which has the application's handlers and Sentry.

A record is kept until a process has handled it, so that of a crash reaches the replacement. If none does, it goes to stderr.
"""

import itertools
import logging
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass

from .._clock import now
from .process import Process
from .settings import default_handler
from .side_channel import dump_record

_RECORDS_MAX = 10_000
# How long a warning stays unseen while the processes import the application or hold the GIL.
_DELAY_MAX = 10.0


@dataclass(slots=True)
class _Entry:
    record: logging.LogRecord
    print_at: float | None
    """When it also goes to stderr, or None if it has."""

    def print_once(self) -> None:
        if self.print_at is not None:
            self.print_at = None
            default_handler.handle(self.record)


class LogRelay(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self._entries: deque[_Entry] = deque()
        self._target: Process | None = None
        self._sent_count = 0
        """The number of leading entries that the target has got."""

    @property
    def is_idle(self) -> bool:
        return not self._entries

    @property
    def has_warnings(self) -> bool:
        return any(entry.record.levelno >= logging.WARNING for entry in self._entries.copy())

    def emit(self, record: logging.LogRecord) -> None:
        if len(self._entries) < _RECORDS_MAX:
            self._entries.append(_Entry(record, now() + _DELAY_MAX))
        else:
            default_handler.handle(record)

    def advance(self, processes: Sequence[Process]) -> None:
        while self._target and self._sent_count > self._target.unhandled_records:
            self._entries.popleft()
            self._sent_count -= 1
        if not self._sent_count or self._target not in processes:
            able = [process for process in processes if process.can_log]
            self._target = min(able, key=lambda process: (process.is_retired, process.busy), default=None)
            self._sent_count = 0
        # Another thread can log meanwhile.
        entries = self._entries.copy()
        if self._target and self._target.can_log:
            for entry in itertools.islice(entries, self._sent_count, None):
                self._target.log(dump_record(entry.record))
            self._sent_count = len(entries)
        for entry in entries:
            if entry.print_at and entry.record.levelno >= logging.WARNING and now() >= entry.print_at:
                entry.print_once()

    def close(self) -> None:
        while self._entries:
            self._entries.popleft().print_once()
        super().close()
