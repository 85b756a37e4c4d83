"""The events for the start of a run, and for attempts whose end the server has stored."""

import asyncio
import inspect
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from ._client import EventName
from ._context import JobContext, describe, run_of, task_logger
from ._integrations import sentry
from ._operation import Loop, wait_for
from ._records import Wire


@dataclass(frozen=True, slots=True)
class StartedEvent:
    job: JobContext
    """Its `retry_count` and `resumed` show which run this is."""


@dataclass(frozen=True, slots=True)
class CompletedEvent:
    job: JobContext
    output: Any
    duration: float
    """How long the task ran, in seconds."""


@dataclass(frozen=True, slots=True)
class FailureEvent:
    job: JobContext
    error: BaseException
    """What the task raised, a `TaskTimeout`, or a `JobFailedError` if its process died."""
    duration: float
    """How long the task ran, in seconds."""


EVENTS_OF: dict[str, tuple[EventName, ...]] = {
    "complete": ("completed",),
    "fail": ("retried", "failed"),
    "terminal": ("failed",),
    "release": (),
}
"""The events that can follow each settlement."""


def event_after(verb: str, attempt: Wire, stored: Wire) -> EventName:
    """Needs the stored job, because a policy or a cancel can end one that has retries left."""
    has_ended = stored["retry_count"] == attempt["retry_count"] and stored["state"] in ("failed", "cancelled")
    return "failed" if verb == "fail" and has_ended else EVENTS_OF[verb][0]


class Announcement:
    """Calls the listeners of one event in order. An error in one is logged, and does not affect the others."""

    def __init__(self, name: EventName, event: StartedEvent | CompletedEvent | FailureEvent) -> None:
        self.event = event
        self._name = name
        task_run = run_of(event.job)
        self._attempt = task_run.attempt
        self._listeners = list(self._attempt.client.hooks.listeners[name])
        if on_stored := task_run.on_stored:
            self._listeners.insert(0, lambda _: on_stored(name))
        self.is_async = bool(self._listeners) and all(map(inspect.iscoroutinefunction, self._listeners))

    def run(self, loop: Loop = None) -> None:
        for listener in self._listeners:
            with self._isolated():
                result = listener(self.event)
                if inspect.iscoroutine(result):
                    wait_for(result, loop)

    async def arun(self) -> None:
        for listener in self._listeners:
            with self._isolated():
                await listener(self.event)

    @contextmanager
    def _isolated(self) -> Iterator[None]:
        with sentry.scope(self.event.job, is_nested=self._name == "started"):
            try:
                yield
            except (Exception, SystemExit) as error:  # noqa: BLE001 - a listener does not affect the job
                sentry.capture(error)
                task_logger().exception("a listener of %s raised for %s", self._name, describe(self._attempt.job))


@dataclass(slots=True)
class AnnounceInRun:
    """An announcement for which a run waits. A `def` among its listeners does not block the run's event loop."""

    announcement: Announcement
    loop: Loop

    def run(self) -> None:
        self.announcement.run(self.loop)

    async def arun(self) -> None:
        if self.announcement.is_async:
            await self.announcement.arun()
        else:
            await asyncio.to_thread(self.announcement.run, asyncio.get_running_loop())
