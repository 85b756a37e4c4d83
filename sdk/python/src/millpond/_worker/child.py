"""A process that runs tasks and listeners: `async def` on its event loop, and `def` in threads."""

import asyncio
import contextvars
import functools
import math
import os
import signal
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from typing import Any

from .._clock import now
from .._context import JobContext, running
from .._errors import TaskInterrupted, TaskTimeout
from .._events import EVENTS_OF, Announcement
from .._integrations import sentry
from .._options import parse_duration
from .._records import Wire
from .._tasks.execution import Execution
from .._tasks.registry import Registry
from .._wire.stored_error import stored_stack
from . import django_connections
from .announcer import rebuild_event
from .channel import Channel
from .memory import exceeds_memory_limit
from .settings import Settings, enable_logging, refuse_green_threads
from .threads import Executor, Interruptible, MainThread, Threads
from .unknown import UnknownTasks


def interrupt_signal() -> int:
    """Returns one that applications leave alone, unlike SIGALRM and SIGUSR1."""
    return signal.SIGVTALRM


class _Attempt(Execution):
    interruptible: Interruptible
    deadline = math.inf

    def cancel(self, cause: str) -> None:
        if not self.context._is_cancelled:
            self.context._has_timed_out = now() >= self.deadline
        self.context._cancel(cause)

    def interruption(self) -> TaskInterrupted:
        context = self.context
        # A task that holds the GIL or blocks the loop has kept the cancellation from being read.
        if not context._is_cancelled:
            self.cancel("the task did not finish in time")
        context._has_noticed = True
        return (TaskTimeout if context._has_timed_out else TaskInterrupted)(context._cause)


class Child:
    def __init__(
        self, registry: Registry, channel: Channel, settings: Settings, loop: asyncio.AbstractEventLoop
    ) -> None:
        self._registry = registry
        self._channel = channel
        self._send = channel.send
        self._loop = loop
        self._threads = MainThread(loop) if settings.concurrency == 1 else Threads(loop)
        self._executor = Executor(settings.concurrency)
        self._memory_limit = settings.max_memory_per_process
        self._unknown = UnknownTasks(settings.drain)
        self._running: dict[int, _Attempt] = {}
        self._listening: dict[int, _Attempt | None] = {}
        """The slots that wait for an event or run its listeners. An attempt of another process is None."""
        self._tasks: set[asyncio.Task[None]] = set()
        self._coroutine_count = 0
        self._closed = asyncio.Event()

    def run(self) -> None:
        self._loop.set_default_executor(self._executor)
        if isinstance(self._threads, MainThread):
            signal.signal(interrupt_signal(), self._on_interrupt)
        self._threads.run_until_done(self._loop.create_task(self._serve()))

    async def _serve(self) -> None:
        async with AsyncExitStack() as stack:
            for lifespan in self._registry.lifespans:
                await stack.enter_async_context(lifespan())
            refuse_green_threads()
            enable_logging()
            self._loop.add_reader(self._channel.socket, self._read)
            self._send("ready")
            await self._closed.wait()

    def _read(self) -> None:
        try:
            message = self._channel.receive()
        except OSError:
            if self._running:
                # Without a supervisor there are no heartbeats, so these jobs will run again elsewhere.
                os.killpg(0, signal.SIGKILL)
            self._loop.remove_reader(self._channel.socket)
            self._threads.return_loop()
            return self._closed.set()
        match message:
            case ["run", start_by, jobs]:
                django_connections.set_up()
                for number, job in jobs:
                    self._dispatch(number, job, start_by)
            case ["cancel", number, cause] if attempt := self._running.get(number):
                frames = attempt.interruptible.stack()
                attempt.cancel(cause)
                if frames and attempt.context._has_timed_out:
                    parts = ["Traceback (most recent call last):\n", *frames, f"TaskTimeout: {cause}\n"]
                    self._send("stack", number, stored_stack(parts))
            case ["raise", number] if attempt := self._running.get(number):
                attempt.interruptible.interrupt(attempt.interruption())
            case ["stop"]:
                for each in [*self._running.values()]:
                    each.stop_between_steps()
            case ["event", number, None]:
                self._end_event(number)
            case ["event", number, event]:
                self._announce(number, event)

    def _on_interrupt(self, *_: object) -> None:
        for attempt in [*self._running.values()]:
            error = attempt.interruption()
            # A coroutine that blocks the loop cannot be cancelled.
            if attempt.is_async and attempt.context._coroutine and running.get(None) is attempt.context:
                raise error
            attempt.interruptible.interrupt(error)

    def _on_loop(self, work: Coroutine[Any, Any, None], end: Callable[[], None]) -> None:
        async def run() -> None:
            django_connections.close_for_coroutines(is_alone=not self._coroutine_count)
            self._coroutine_count += 1
            try:
                await work
            finally:
                self._coroutine_count -= 1
                django_connections.close_for_coroutines(is_alone=not self._coroutine_count)
                end()

        self._threads.return_loop()
        self._tasks.add(task := self._loop.create_task(run()))
        task.add_done_callback(self._tasks.discard)

    def _in_thread(self, work: Callable[[], None], end: Callable[[], None]) -> None:
        def run() -> None:
            try:
                django_connections.close_old()
                work()
                django_connections.close_old()
            finally:
                end()

        call = functools.partial(contextvars.copy_context().run, run)
        self._threads.submit(call, len(self._running) + len(self._listening))

    def _dispatch(self, number: int, job: Wire, start_by: float) -> None:
        attempt = _Attempt(self._registry, job, lambda kind, value: self._send(kind, number, value))
        attempt.interruptible = Interruptible()
        self._running[number] = attempt
        end = functools.partial(self._end, number)
        if attempt.is_async:
            self._on_loop(self._arun(number, start_by), end)
        else:
            self._in_thread(functools.partial(self._run, number, start_by), end)

    def _start(self, number: int, start_by: float) -> _Attempt | None:
        attempt = self._running[number]
        attempt.deadline = now() + parse_duration(attempt.context._job["expire_in"])
        self._send("starting", number, attempt.rules.retries_timeout)
        return attempt if now() < start_by and not attempt.context.cancelled else None

    async def _arun(self, number: int, start_by: float) -> None:
        if attempt := self._start(number, start_by):
            await attempt.arun()
            if attempt.error is not None and sentry.is_active():
                await asyncio.to_thread(sentry.flush)

    def _run(self, number: int, start_by: float) -> None:
        if not (attempt := self._start(number, start_by)):
            return
        if attempt.unknown_task and (release := self._unknown.postpone(attempt.context, attempt.unknown_task)):
            attempt.settlement = release
            return
        attempt.run(self._loop)
        if attempt.error is not None:
            sentry.flush()

    def _end(self, number: int) -> None:
        attempt = self._running[number]
        if attempt.context._is_cancelled:
            for future, owner in self._executor.pending.copy().items():
                if owner is attempt.context and not future.done():
                    return future.add_done_callback(lambda _: self._end(number))
        del self._running[number]
        listeners = self._registry.client.hooks.listeners
        if has_listeners := any(map(listeners.get, EVENTS_OF[attempt.settlement.verb])):
            self._listening[number] = attempt
        else:
            self._free(attempt)
        self._send("ended", number, has_listeners, *attempt.settlement)

    def _announce(self, number: int, event: Wire) -> None:
        attempt = self._listening.setdefault(number, None)
        # The supervisor can have turned a completion into a failure.
        if attempt and (attempt.error is None) == (event["name"] == "completed"):
            announcement = attempt.announcement(event["name"])
        else:
            job = JobContext(self._registry.client, event["job"], lambda *_: None)
            announcement = Announcement(event["name"], rebuild_event(job, event))
        end = functools.partial(self._end_event, number)
        if announcement.is_async:
            self._on_loop(announcement.arun(), end)
        else:
            self._in_thread(functools.partial(announcement.run, self._loop), end)

    def _end_event(self, number: int) -> None:
        if attempt := self._listening.pop(number):
            self._free(attempt)
        self._send("announced", number)

    def _free(self, attempt: _Attempt) -> None:
        attempt.free()
        if (limit := self._memory_limit) and exceeds_memory_limit(limit):
            self._memory_limit = None
            self._send("retire")
