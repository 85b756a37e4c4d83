"""Fetches jobs for free slots, taking the queues in turn, and sends completions in the same requests.

Every fetch has a new number. If its response is lost, the worker reports that number as abandoned, and the server
releases the jobs without using an attempt.
"""

import functools
import math
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from .._clock import now
from .._declarations import Declarations
from .._errors import MillpondError
from .._http.connection import JOBS_PER_REQUEST, TRY_TIMEOUT, is_worker_outage, retry_pause
from .._operation import arun
from .._options import duration, parse_duration
from .._records import Wire
from .._tasks.execution import FETCH_FIELDS
from .lease import GRACE, Lease
from .leases import Leases, take_batch
from .link import Link
from .pool import Slots
from .settings import logger
from .watcher import Source, Watcher

_TIMEOUT_MAX = 30.0
# A fetch may take this many times as long as the previous one, so that a large response gets through a slow link.
_LATENCY_FACTOR = 3


class Fetcher:
    def __init__(
        self,
        declarations: Declarations,
        link: Link,
        leases: Leases,
        pool: Slots[Any],
        watcher: Watcher,
        wake: Callable[[], None],
    ) -> None:
        self.sources: list[Source] = []
        self.fetched_count = 0
        self.has_fetched = False
        """Whether a fetch has succeeded, even without jobs."""
        self._declarations = declarations
        self._link = link
        self._leases = leases
        self._pool = pool
        self._watcher = watcher
        self._wake = wake
        self._reserved = 0
        self._has_passed_backlog = False
        """Whether the last fetch was for a reported job, while a queue with a backlog waited."""
        self._number = 0
        self._abandoned: dict[int, Source] = {}
        """The lost fetches that the server does not know of yet, by number."""

    @property
    def is_idle(self) -> bool:
        return not self._reserved and not self._abandoned

    def advance(self) -> None:
        """Starts the requests that the current state calls for."""
        if not self.sources:
            return
        self._pool.announce_orphans(self._reserved)
        unused = self._pool.free
        free = unused - self._reserved
        idle = [source for source in self.sources if not source.is_fetching]
        completions = self._leases.completions
        # Decided before a busy queue takes the free slots, or the other queues would never be watched.
        wanted = {source for source in idle if free > 0 and not source.is_ready and not completions[source.name]}
        full = {source for source in self.sources if self._room(source) <= 0} if unused > 0 else {*self.sources}
        self._watcher.cover(self.sources, wanted - full, full, free)
        if self._leases.is_storing_hold:
            # A fetch could arrive before the hold, and lease jobs of any queue that shares the held limit.
            free = 0
        if self._watcher.is_peeking:
            free -= 1
        due = [source for source in idle if free > 0 and self._is_due(source)]
        while due and free > 0:
            source = self._take_turn(due)
            count = min(free, self._room(source), JOBS_PER_REQUEST)
            free -= count
            self._reserved += count
            source.is_fetching = True
            source.is_ready = False
            source.is_reported = False
            self._link.spawn(self._fetch(source, count, take_batch(completions[source.name])))
        for source in idle:
            if completed := completions[source.name]:
                self._leases.send("complete", list(completed))
                completed.clear()

    def has_room(self, source: Source) -> bool:
        return self._pool.free > 0 and self._room(source) > 0

    def _is_due(self, source: Source) -> bool:
        has_reason = source.is_ready or bool(self._leases.completions[source.name])
        return has_reason and now() >= source.retry_at and self._room(source) > 0

    def _take_turn(self, due: list[Source]) -> Source:
        """Removes and returns the queue that fetches next.

        A reported job goes ahead of backlogs, because a named limit may stay idle for it. It does not do so twice in a
        row, or the backlogs could starve.
        """
        reported = [source for source in due if source.is_reported]
        backlogs = [source for source in due if not source.is_reported]
        source = (backlogs + reported if self._has_passed_backlog else reported + backlogs)[0]
        self._has_passed_backlog = source.is_reported and bool(backlogs)
        due.remove(source)
        self.sources.remove(source)
        self.sources.append(source)
        return source

    def _room(self, source: Source) -> int:
        if source.concurrency is None:
            return JOBS_PER_REQUEST // source.batch_size
        return source.concurrency - self._leases.count_running(source.name)

    async def _fetch(self, source: Source, count: int, completed: list[Lease]) -> None:
        body: Wire = source.filters | FETCH_FIELDS | {"max_jobs": count * source.batch_size, "grace": duration(GRACE)}
        if source.limit_delay_max:
            body["include_limit_delay"] = True
        if completed:
            body["complete"] = [lease.entry for lease in completed]
        timeout = TRY_TIMEOUT
        if self._link.has_watches:
            self._number += 1
            body |= {"worker": self._link.worker, "fetch_number": self._number}
            # A lost response must be noticed before its leases expire.
            timeout = min(timeout, source.shortest_lease / 2)
        sent_at = now()
        try:
            response = await self._link.post(
                f"/jobQueues/{source.name}:fetch", body, max(timeout, source.least_timeout)
            )
        except MillpondError as error:
            source.least_timeout = min(2 * (now() - sent_at), _TIMEOUT_MAX)
            if error.effect == "unknown":
                for lease in completed:
                    lease.note_lost_response()
            if completed:
                self._leases.send("complete", completed)
            await self._on_failure(source, error, body.get("fetch_number"), bool(completed))
        else:
            jobs = response["jobs"]
            if self._link.lacks_workflows:
                jobs = [job | {"is_from_older_server": True} for job in jobs]
            source.failed_fetches.clear()
            self.has_fetched = True
            self.fetched_count += len(jobs)
            source.is_ready |= len(jobs) == body["max_jobs"]
            delay = parse_duration(response["limit_delay"]) if "limit_delay" in response else math.inf
            source.admits_at = now() + delay if delay <= source.limit_delay_max else math.inf
            source.least_timeout = min(_LATENCY_FACTOR * (now() - sent_at), _TIMEOUT_MAX)
            self._leases.finish(completed, response.get("completed_ids", []))
            leases = self._leases.add(jobs, sent_at)
            source.shortest_lease = min([source.shortest_lease, *[lease.length for lease in leases]])
            self._pool.start(leases, source.batch_size)
        self._reserved -= count
        source.is_fetching = False
        self._wake()

    async def _on_failure(
        self, source: Source, error: MillpondError, number: int | None, had_completions: bool
    ) -> None:
        source.is_ready = True
        source.retry_at = now() + retry_pause(error)
        source.failed_fetches.add(f"cannot fetch from {source.name}: {error}")
        # Abandoning a fetch is a write, so it is skipped if the fetch leased nothing, as on a full disk.
        leased_nothing = error.effect == "none" and ((error.status or 0) < 500 or error.code == "storage_full")
        if number is not None and not leased_nothing:
            if not self._abandoned:
                self._link.spawn(self._report_abandoned())
            self._abandoned[number] = source
        if error.code == "unknown_field" and error.field in ("worker", "fetch_number"):
            self._link.fall_back_to_polling()
        elif error.code == "queue_not_found":
            await self._recreate(source)
        elif not is_worker_outage(error) and not had_completions:
            logger.error("cannot fetch from %s: %s", source.name, error)
            source.retry_at = now() + TRY_TIMEOUT

    async def _recreate(self, source: Source) -> None:
        try:
            await arun(self._declarations.ensure([source.name]))
        except MillpondError as error:
            logger.error("the queue %s was deleted: %s", source.name, error)
            source.retry_at = now() + TRY_TIMEOUT

    async def _report_abandoned(self) -> None:
        while numbers := list(self._abandoned)[:JOBS_PER_REQUEST]:
            body = {"worker_id": self._link.worker["id"], "fetch_numbers": numbers}
            # If the server refuses, the leases expire.
            with suppress(MillpondError):
                await self._link.persist(functools.partial(self._link.post, "/workers:abandon", body))
            # A fetch that has overtaken the report could not find the released jobs, and a drain would end without them.
            for number in numbers:
                self._abandoned.pop(number).is_ready = True
            self._wake()
