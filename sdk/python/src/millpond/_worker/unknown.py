"""Leaves a job whose task this worker lacks, or whose input it refuses, to a newer worker, as during a rolling deploy."""

from contextlib import suppress
from datetime import datetime, timedelta
from typing import NamedTuple

from .._attempt.state import AttemptState
from .._clock import now
from .._context import describe
from .._errors import MillpondError
from .._operation import Operation
from .._options import duration
from .._records import Wire
from .._wire.stored_error import error_text
from .settings import logger


class _Wait(NamedTuple):
    minutes: int
    log_line: str
    """The first line of the job's log that begins so starts the wait, for every worker and across their restarts."""


_FOR_TASK = _Wait(15, "a worker lacks this task, so the job waits up to 15 minutes for one that has it")
_FOR_INPUT = _Wait(10, "a worker refused this input, so the job waits up to 10 minutes for one that accepts it")
_REASON_BYTES_MAX = 1000
_DELAY_MIN = 2.0
_DELAY_MAX = 60.0
# Thousands of such jobs would otherwise return faster than they can be released. A snoozed job waits only behind those of
# its own priority, so no job of a lower one would start.
_SPACING = 0.01
_FEW = 10
_WARNING_INTERVAL = 60.0
_NAMES_MAX = 1000


class Postponer:
    def __init__(self, is_draining: bool) -> None:
        self._is_draining = is_draining
        self._seen: set[str] = set()
        self._last_due = 0.0
        self._warn_at: dict[str, float] = {}

    def unknown_task(self, attempt: AttemptState, reason: str) -> Operation[Wire | None]:
        # Older workers look for exactly this line.
        return self._postpone(attempt, _FOR_TASK, _FOR_TASK.log_line, reason)

    def refused_input(self, attempt: AttemptState, reason: str) -> Operation[Wire | None]:
        reason = error_text(reason, _REASON_BYTES_MAX)
        return self._postpone(attempt, _FOR_INPUT, f"{_FOR_INPUT.log_line}: {reason}", reason)

    def _postpone(self, attempt: AttemptState, wait: _Wait, log_line: str, reason: str) -> Operation[Wire | None]:
        """Returns the fields of the job's release, or None if it has waited too long."""
        with suppress(MillpondError):
            stored = yield from attempt.client.connection.request(
                "GET", f"/jobQueues/{attempt.queue}/jobs/{attempt.id}"
            )
            times = [line["time"] for line in stored.get("logs", []) if line["text"].startswith(wait.log_line)]
            if not times:
                attempt.log_notice(log_line)
            elif start := stored.get("start_time"):
                waited = datetime.fromisoformat(start) - datetime.fromisoformat(times[0])
                if waited >= timedelta(minutes=wait.minutes):
                    return None
        name = attempt.task or attempt.queue
        if now() >= self._warn_at.get(name, 0):
            if len(self._warn_at) >= _NAMES_MAX:
                self._warn_at.clear()
            self._warn_at[name] = now() + _WARNING_INTERVAL
            logger.warning(
                "%s waits up to %d minutes for another worker: %s", describe(attempt.job), wait.minutes, reason
            )
        return {"delay": duration(self._delay(attempt.id))}

    def _delay(self, id: str) -> float:
        if self._is_draining:
            # A drain ends at a moment without jobs, which never comes while many keep returning.
            keeps_busy = id in self._seen and len(self._seen) > _FEW
            self._seen.add(id)
            return _DELAY_MAX if keeps_busy else _DELAY_MIN
        delay = min(max(self._last_due + _SPACING - now(), _DELAY_MIN), _DELAY_MAX)
        self._last_due = now() + delay
        return delay
