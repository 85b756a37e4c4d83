"""Waits for jobs without leasing them. One watch covers all queues, and keeps the worker on the server's list."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

from .._clock import now
from .._connection import JOBS_PER_REQUEST, LONG_POLL, TRY_TIMEOUT, is_outage, retry_pause
from .._errors import MillpondError
from .._options import duration
from .._records import Wire
from .leases import Leases
from .link import Link

# The delay of a watch that no queue is waiting for.
_RENEWAL_DELAY = 0.1
_POLL_INTERVAL = 1.0
_FAREWELL_TIMEOUT = 0.5


@dataclass(eq=False)
class Source:
    """A queue that the worker takes jobs from."""

    name: str
    filters: Wire
    shortest_lease: float
    is_ready: bool = True
    """Whether it may have a job, so that the worker should fetch instead of watch."""
    is_fetching: bool = False
    retry_at: float = 0
    least_timeout: float = 0


class Watcher:
    def __init__(self, link: Link, leases: Leases, slots: int, wake: Callable[[], None]) -> None:
        self._link = link
        self._leases = leases
        self._slots = slots
        self._wake = wake
        self._covered: set[Source] | None = None
        """What the latest watch waits for, while it is in flight."""
        self._number = 0
        self._last_cancellation = 0
        self._renew_at = 0.0
        self._not_before = 0.0

    def cover(self, sources: list[Source], wanted: set[Source], free: int) -> None:
        """Sends a watch, unless the one in flight already waits for `wanted`."""
        if now() < self._not_before:
            return
        if not self._link.has_watches:
            self._not_before = now() + _POLL_INTERVAL
            for source in sources:
                source.is_ready = True
        elif (wanted or now() >= self._renew_at) if self._covered is None else not wanted <= self._covered:
            self._covered = wanted
            self._number += 1
            self._link.spawn(self._watch(self._number, list(sources), wanted, min(free, JOBS_PER_REQUEST)))

    def renew(self) -> None:
        self._covered = None

    async def leave(self) -> None:
        if self._number:
            body = {"worker": self._link.worker, "number": self._number + 1, "queues": []}
            with suppress(MillpondError):
                await self._link.post("/workers:watch", body, _FAREWELL_TIMEOUT)

    async def _watch(self, number: int, sources: list[Source], wanted: set[Source], free: int) -> None:
        body = {
            "worker": self._link.worker,
            "number": number,
            "wait": duration(LONG_POLL),
            "cancellations_after": self._last_cancellation,
            "queues": [
                source.filters
                | {"queue": source.name, "slots": self._slots, "max_jobs": free if source in wanted else 0}
                for source in sources
            ],
        }
        try:
            response = await self._link.post("/workers:watch", body, wait=LONG_POLL)
        except MillpondError as error:
            # The next server's numbers may be lower.
            self._last_cancellation = 0
            # An older server, or a proxy that allows only fetches.
            if error.status in (403, 404, 405):
                self._link.fall_back_to_polling()
            # The fetches then report the problem, and its end.
            ready = sources
            pause = retry_pause(error) if is_outage(error) or not self._link.has_watches else TRY_TIMEOUT
        else:
            for job in response.get("cancelled", []):
                self._last_cancellation = max(self._last_cancellation, job["number"])
                self._leases.cancel(job)
            ready = [sources[index] for index in response["ready"]]
            # A server that is shutting down returns at once, without a job.
            pause = 0 if wanted.intersection(ready) else _RENEWAL_DELAY
        for source in ready:
            source.is_ready = True
        if number == self._number:
            self._covered, self._renew_at, self._not_before = None, now() + _RENEWAL_DELAY, now() + pause
        self._wake()
