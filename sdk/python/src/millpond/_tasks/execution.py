"""Runs one attempt of a job, and turns its end into a settlement."""

import asyncio
import inspect
import logging
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Literal, NamedTuple

from .._client import EventName
from .._clock import now
from .._context import JobContext, cancellable, describe, running, task_logger
from .._errors import JobSuspended, RetryAfterError, SnoozeError, TaskTimeout, TerminalError, UnknownTaskError
from .._events import Announcement, CompletedEvent, FailureEvent
from .._integrations import sentry, tracing
from .._middleware import Chain
from .._operation import wait_for
from .._options import duration
from .._records import Wire
from .._wire.stored_error import stored_error
from .registry import Registry, Runner


class Settlement(NamedTuple):
    verb: Literal["complete", "fail", "terminal", "release"]
    fields: Wire
    """The job's `output`, `delay`, `wait_for` and `failed_step`."""
    hold_queue: bool = False


RELEASE = Settlement("release", {})


def failure(name: str, message: str, *, terminal: bool = False) -> Settlement:
    return Settlement("terminal" if terminal else "fail", {"output": {"name": name, "message": message}})


def settle_request(queue: str, verb: str, jobs: list[Wire]) -> tuple[str, Wire]:
    """Returns the path and body."""
    if verb == "terminal":
        return f"/jobQueues/{queue}:fail", {"jobs": jobs, "terminal": True}
    return f"/jobQueues/{queue}:{verb}", {"jobs": jobs}


class Execution:
    def __init__(self, registry: Registry, job: Wire, report: Callable[[str, object], None]) -> None:
        self.context = JobContext(registry.client, job, report)
        self.settlement = RELEASE
        self.error: BaseException | None = None
        self.unknown_task: str | None = None
        """Why the job's task was not found, if it was not."""
        self.interruptible: AbstractContextManager[object] = nullcontext()
        """Entered while a `def` runs its own code."""
        self._client = registry.client
        self._job = job
        self._result: object = None
        self._duration = 0.0
        try:
            runner = registry.resolve(job)
        except (TerminalError, UnknownTaskError) as error:
            self.unknown_task = str(error) if isinstance(error, UnknownTaskError) else None
            # Fails again inside the attempt, where the error is traced, logged and stored like any other.
            runner = Runner(lambda job: registry.resolve(job).call(job))
        self._call, self.is_async, self.rules = runner
        self.context._is_typed = self.rules.is_typed

    def run(self, loop: asyncio.AbstractEventLoop | None = None) -> None:
        """Runs the task in this thread. If it returns a coroutine, as a decorated one can, that runs on `loop`."""
        with self._attempt() as chain:
            job = self._enter(chain)
            try:
                with self.interruptible:
                    output = self._call(job)
                chain.result = wait_for(cancellable(output), loop) if inspect.isawaitable(output) else output
            finally:
                self.context._end_steps()

    async def arun(self) -> None:
        with self._attempt() as chain:
            output = self._call(self._enter(chain))
            chain.result = await cancellable(output) if inspect.isawaitable(output) else output

    def announcement(self, name: EventName) -> Announcement:
        if self.error is None:
            return Announcement(name, CompletedEvent(self.context, self._result, self._duration))
        return Announcement(name, FailureEvent(self.context, self.error, self._duration))

    def free(self) -> None:
        """Frees the task's variables, which its exception would keep until the next full garbage collection."""
        _drop_tracebacks(self.error)
        self.error = self._result = None
        if steps := self.context._steps:
            _drop_tracebacks(steps.verdict)
            steps.free()

    def _enter(self, chain: Chain) -> Wire:
        """Starts the middleware, and returns the job as that has left it."""
        chain.enter(self._client.hooks.attempt, self.context)
        return self._job | {"data": self.context.data}

    def _raise_if_timed_out(self) -> None:
        """However a task ends after its timeout, the middleware sees a `TaskTimeout`."""
        if self.context._has_timed_out:
            raise TaskTimeout(self.context._cause).with_traceback(sys.exc_info()[2]) from None

    def _complete(self, result: object) -> None:
        if self.context._has_noticed:
            # It may have returned early because it was asked to.
            self.settlement = RELEASE
            return
        output = self.rules.output(result)
        self._result, self.settlement = result, Settlement("complete", {} if output is None else {"output": output})

    def _fail(self, error: BaseException) -> None:
        self.error = error
        fields: Wire = {"output": stored_error(error)}
        if isinstance(error, RetryAfterError):
            fields["delay"] = duration(error.delay)
        if steps := self.context._steps:
            fields |= steps.supersede_wait(error)
        self.settlement = Settlement("fail" if self.rules.retries(error) else "terminal", fields)
        if not self.context._is_abandoned:
            number = self.context.retry_count + 1
            task_logger().error("%s failed in attempt %d", describe(self._job), number, exc_info=True)

    @contextmanager
    def _attempt(self) -> Iterator[Chain]:
        job, started = self._job, now()
        # A release would run the job again without limit.
        self.settlement = failure("UnreadableError", "the task raised an exception that cannot be stored")
        token = running.set(self.context)
        try:
            # Sentry's middleware also sees a result that cannot be stored.
            with tracing.span(self._client, "process", job["queue"], [job]), Chain("attempt") as outer:
                outer.enter([sentry.middleware] if sentry.is_active() else [], self.context)
                try:
                    with Chain("attempt") as chain:
                        try:
                            yield chain
                        finally:
                            self._raise_if_timed_out()
                            self.context._raise_verdict()
                finally:
                    # Middleware cannot overrule it either.
                    self.context._raise_verdict()
                self._complete(chain.result)
        except SnoozeError as snooze:
            self.settlement = Settlement("release", {"delay": duration(snooze.delay)}, snooze.hold_queue)
            task_logger().info("%s is snoozed for %g s", describe(job), snooze.delay)
            _drop_tracebacks(snooze)
        except BaseException as error:  # noqa: BLE001 - even `sys.exit()` ends only the task, since its process runs others
            steps = self.context._steps
            if steps and isinstance(error, JobSuspended) and steps.pending:
                self.settlement = Settlement("release", {"wait_for": sorted(steps.pending)})
                task_logger().info("%s: %s", describe(job), error)
            elif steps and steps.is_stale:
                self.settlement = RELEASE
            else:
                self._fail(error)
        else:
            if task_logger().isEnabledFor(logging.INFO) and not self.context._is_cancelled:
                task_logger().info("%s returned after %.3f s", describe(job), now() - started)
        finally:
            self._duration = now() - started
            running.reset(token)


def _drop_tracebacks(error: BaseException | None) -> None:
    pending, seen = [error], set()
    while pending:
        if (error := pending.pop()) is not None and id(error) not in seen:
            seen.add(id(error))
            error.with_traceback(None)
            pending += [error.__cause__, error.__context__]
            pending += error.exceptions if isinstance(error, BaseExceptionGroup) else ()
