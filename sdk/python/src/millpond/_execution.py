"""Runs one attempt of a job, and turns its end into a settlement."""

import asyncio
import inspect
import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Literal, NamedTuple

from . import _tracing
from ._clock import now
from ._context import JobContext, cancellable, running
from ._errors import MillpondError, RetryAfterError, SnoozeError, TerminalError, UnknownTaskError
from ._json import copy_json, encode
from ._options import duration
from ._records import Wire
from ._registry import Registry
from ._stored_error import stored_error

logger = logging.getLogger("millpond.task")

_OUTPUT_BYTES_MAX = 1 << 20


class Settlement(NamedTuple):
    verb: Literal["complete", "fail", "terminal", "release"]
    fields: Wire
    """The job's `output` and `delay`."""
    hold_queue: bool = False


RELEASE = Settlement("release", {})


def failure(name: str, message: str, *, terminal: bool = False) -> Settlement:
    return Settlement("terminal" if terminal else "fail", {"output": {"name": name, "message": message}})


def settle_request(queue: str, verb: str, jobs: list[Wire]) -> tuple[str, Wire]:
    """Returns the path and body."""
    if verb == "terminal":
        return f"/jobQueues/{queue}:fail", {"jobs": jobs, "terminal": True}
    return f"/jobQueues/{queue}:{verb}", {"jobs": jobs}


def describe(job: Wire) -> str:
    task = job["data"].get("task") if isinstance(job["data"], dict) else None
    name = f" ({task[:200]})" if isinstance(task, str) and task.isprintable() else ""
    return f"job {job['id']}{name} in {job['queue']}"


def check_output(output: object) -> object:
    """A result that cannot be stored fails the job for good, because a retry would only repeat the task's effects."""
    try:
        output = copy_json("its result", output, repair=True)
    except MillpondError as error:
        raise TerminalError(f"the task ran, but {error}") from None
    if (size := len(encode(output))) > _OUTPUT_BYTES_MAX:
        raise TerminalError(f"the task ran, but its result has {size} bytes, limit {_OUTPUT_BYTES_MAX}")
    return output


class Execution:
    def __init__(self, registry: Registry, job: Wire, report: Callable[[str, object], None]) -> None:
        self.context = JobContext(registry.client, job, report)
        self.settlement = RELEASE
        self.error: BaseException | None = None
        self._client = registry.client
        self._job = job
        self._call: Callable[[], object]
        try:
            self._call = registry.resolve(job)
        except (TerminalError, UnknownTaskError):
            # Fails again inside the attempt, where the error is traced, logged and stored like any other.
            self._call = lambda: registry.resolve(job)
        self.is_async = inspect.iscoroutinefunction(self._call)

    def run(self, loop: asyncio.AbstractEventLoop | None = None) -> None:
        """Runs the task in this thread. If it returns a coroutine, as a decorated one can, that runs on `loop`."""
        with self._attempt():
            output = self._call()
            if inspect.isawaitable(output):
                waiting = cancellable(output)
                output = asyncio.run_coroutine_threadsafe(waiting, loop).result() if loop else asyncio.run(waiting)
            self._complete(output)

    async def arun(self) -> None:
        with self._attempt():
            output = self._call()
            self._complete(await cancellable(output) if inspect.isawaitable(output) else output)

    def _complete(self, output: object) -> None:
        if self.context._has_noticed:
            # It may have returned early because it was asked to.
            self.settlement = RELEASE
        else:
            self.settlement = Settlement("complete", {} if output is None else {"output": check_output(output)})

    @contextmanager
    def _attempt(self) -> Iterator[None]:
        job, started = self._job, now()
        # A release would run the job again without limit.
        self.settlement = failure("UnreadableError", "the task raised an exception that cannot be stored")
        token = running.set(self.context)
        try:
            with _tracing.span(self._client, "process", job["queue"], [job]):
                yield
        except SnoozeError as snooze:
            self.settlement = Settlement("release", {"delay": duration(snooze.delay)}, snooze.hold_queue)
            logger.info("%s is snoozed for %g s", describe(job), snooze.delay)
        # Even `sys.exit()` ends only the task, because its process runs others.
        except BaseException as error:
            fields: Wire = {"output": stored_error(error)}
            if isinstance(error, RetryAfterError):
                fields["delay"] = duration(error.delay)
            self.settlement = Settlement("terminal" if isinstance(error, TerminalError) else "fail", fields)
            self.error = error
            if not self.context._is_cancelled:
                logger.exception("%s failed in attempt %d", describe(job), job["retry_count"] + 1)
        else:
            if logger.isEnabledFor(logging.INFO) and not self.context._is_cancelled:
                logger.info("%s returned after %.3f s", describe(job), now() - started)
        finally:
            running.reset(token)
