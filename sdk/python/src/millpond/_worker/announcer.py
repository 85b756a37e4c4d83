"""Turns stored settlements into events for the processes.

An event waits until the listeners of its job's previous one have returned, because slots run in parallel.
"""

import asyncio
from collections import deque
from collections.abc import Callable

from .._client import EventName
from .._context import JobContext
from .._errors import JobFailedError, MillpondError, TaskTimeout
from .._events import EVENTS_OF, CompletedEvent, FailureEvent, event_after
from .._integrations import sentry
from .._records import Wire
from .lease import Lease
from .leases import Leases
from .link import Link


class Announcer:
    def __init__(self, link: Link, leases: Leases) -> None:
        self.orphans: deque[Wire] = deque()
        """The events that their own process cannot take, normally because it has ended."""
        self._link = link
        self._pending: dict[str, asyncio.Event] = {}
        """By job ID, a flag that is set once the listeners of the job's latest event have returned."""
        self._current: dict[str, asyncio.Event] = {}
        """By job ID, that flag for the event that is with a process or among the orphans."""
        leases.on_substitute = self._follow_substitute

    @property
    def is_idle(self) -> bool:
        return not self.orphans and not self._pending

    def follow(self, lease: Lease, deliver: Callable[[Wire | None], bool], *, is_reported: bool) -> None:
        """Offers the event to `deliver`, which returns whether it took it. `is_reported`: Sentry has the failure."""
        id = lease.job["id"]
        earlier = self._pending.get(id)
        done = asyncio.Event()
        self._pending[id] = done
        was_stored = lease.expect_confirmation()

        async def announce() -> None:
            name = await self._event_name(lease, await was_stored)
            if earlier:
                await earlier.wait()
            event = {"name": name, "job": lease.job, "output": lease.entry.get("output")}
            event |= {"duration": lease.duration, "is_reported": is_reported, "is_committed": lease.is_committed}
            if not deliver(event if name else None) and name:
                self.orphans.append(event)
            if name:
                self._current[id] = done
                await done.wait()
            else:
                done.set()
            if self._pending.get(id) is done:
                del self._pending[id]

        self._link.spawn(announce())

    def finish(self, job_id: str) -> None:
        """Notes that the listeners of the job's current event have returned, or never will."""
        self._current.pop(job_id).set()

    def _follow_substitute(self, lease: Lease) -> None:
        if not lease.was_stored:
            self.follow(lease, lambda _: False, is_reported=False)

    async def _event_name(self, lease: Lease, was_stored: bool) -> EventName | None:
        if lease.verb == "release" or not (was_stored or lease.is_uncertain):
            return None
        if lease.has_departed and lease.is_refunded:
            return None
        if was_stored and (lease.verb != "fail" or lease.is_refunded):
            return EVENTS_OF[lease.verb][0]
        try:
            job = await self._link.persist(lambda: self._link.get(f"/jobQueues/{lease.queue}/jobs/{lease.job['id']}"))
        except MillpondError:
            # Only a finished job is deleted this soon, so a stored failure was its last.
            return "failed" if was_stored else None
        return event_after(lease.verb, lease.job, job) if was_stored or _shows_settlement(job, lease) else None


def _shows_settlement(job: Wire, lease: Lease) -> bool:
    """Returns whether a request whose response was lost has settled the job."""
    count = lease.job["retry_count"]
    if lease.verb == "complete":
        return bool(job["state"] == "completed" and job["retry_count"] == count)
    return any((each["number"], each["outcome"]) == (count + 1, "failed") for each in job.get("attempts", []))


def rebuild_event(job: JobContext, event: Wire) -> CompletedEvent | FailureEvent:
    """Returns an event from its stored output, and reports a failure to Sentry if no middleware has seen it."""
    output = event["output"]
    if event["name"] == "completed":
        return CompletedEvent(job, output, event["duration"])
    error: BaseException = TaskTimeout(output["message"])
    if output["name"] != "TaskTimeout":
        error = JobFailedError("job_failed", "{name}: {message}".format_map(output), value=job.id)
        error.output = output
    if "stack" in output:
        error.add_note(output["stack"])
    if not event["is_reported"]:
        with sentry.scope(job):
            sentry.capture(error)
    return FailureEvent(job, error, event["duration"])
