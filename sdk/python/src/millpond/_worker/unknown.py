"""Leaves a job whose task this worker lacks to a newer worker, as during a rolling deploy."""

from contextlib import suppress
from datetime import datetime, timedelta

from .._clock import now
from .._context import JobContext, describe
from .._errors import MillpondError
from .._handle import JobHandle
from .._options import duration
from .._tasks.execution import Settlement
from .settings import logger

_WAIT_MAX = timedelta(minutes=15)
# The time of this line in the job's log starts the wait, for every worker and across their restarts.
_LOG_LINE = "a worker lacks this task, so the job waits up to 15 minutes for one that has it"
_DELAY_MIN = 2.0
_DELAY_MAX = 60.0
# Thousands of such jobs would otherwise return faster than they can be released. A snoozed job waits only behind those of
# its own priority, so no job of a lower one would start.
_SPACING = 0.01
_FEW = 10
_WARNING_INTERVAL = 60.0
_NAMES_MAX = 1000


class UnknownTasks:
    def __init__(self, is_draining: bool) -> None:
        self._is_draining = is_draining
        self._seen: set[str] = set()
        self._last_due = 0.0
        self._warn_at: dict[str | None, float] = {}

    def postpone(self, job: JobContext, reason: str) -> Settlement | None:
        """Returns the job's release, or None if it has waited too long."""
        with suppress(MillpondError):
            stored = JobHandle[object](job._client, job.queue, job.id).get()
            times = [line["time"] for line in stored.raw.get("logs", []) if line["text"] == _LOG_LINE]
            if not times:
                job.log(_LOG_LINE)
            elif stored.start_time and stored.start_time - datetime.fromisoformat(times[0]) >= _WAIT_MAX:
                return None
        if now() >= self._warn_at.get(job.task, 0):
            if len(self._warn_at) >= _NAMES_MAX:
                self._warn_at.clear()
            self._warn_at[job.task] = now() + _WARNING_INTERVAL
            logger.warning("%s waits up to 15 minutes for another worker: %s", describe(job._job), reason)
        return Settlement("release", {"delay": duration(self._delay(job.id))})

    def _delay(self, id: str) -> float:
        if self._is_draining:
            # A drain ends at a moment without jobs, which never comes while many keep returning.
            keeps_busy = id in self._seen and len(self._seen) > _FEW
            self._seen.add(id)
            return _DELAY_MAX if keeps_busy else _DELAY_MIN
        delay = min(max(self._last_due + _SPACING - now(), _DELAY_MIN), _DELAY_MAX)
        self._last_due = now() + delay
        return delay
