"""What a running task knows about its job."""

import asyncio
import logging
import sys
import threading
from collections import UserDict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import ContextVar
from datetime import datetime
from typing import Any, ParamSpec, TypeVar, cast, overload

from ._batch import JobBatch, batch_of
from ._client import Client
from ._errors import MillpondError, invalid_field, output_unavailable
from ._http.attempt import AttemptRequests
from ._operation import Operation, arun, run
from ._options import Duration
from ._records import Wire
from ._steps.runner import Steps
from ._task import Task
from ._wire.json import copy_json, encode, valid_text

P = ParamSpec("P")
R = TypeVar("R")

_PROGRESS_BYTES_MAX = 4096
# One more than the server's limit in bytes, so that it still marks the line as truncated.
_LINE_LENGTH_MAX = 4097

running: ContextVar["JobContext"] = ContextVar("millpond_job")
_creating_steps = threading.Lock()
_logger = logging.getLogger("millpond.task")


def task_logger() -> logging.Logger:
    """`dictConfig` and `fileConfig` disable existing loggers by default, and even a task can call them."""
    _logger.disabled = False
    return _logger


def task_name(job: Wire) -> str | None:
    name = job["data"].get("task") if isinstance(job["data"], dict) else None
    return name if isinstance(name, str) else None


def describe(job: Wire) -> str:
    task = task_name(job)
    name = f" ({task[:200]})" if task and task.isprintable() else ""
    return f"job {job['id']}{name} in {job['queue']}"


class _IncompleteOutputs(UserDict[str, Any]):
    """Raises the error that stands in for a missing output. `values()` and `get()` of a `dict` would bypass this."""

    def __getitem__(self, ref: str) -> Any:
        output = super().__getitem__(ref)
        if isinstance(output, MillpondError):
            raise output
        return output


class JobContext:
    def __init__(self, client: Client, job: Wire, report: Callable[[str, object], None]) -> None:
        self.id: str = job["id"]
        self.queue: str = job["queue"]
        self.retry_count: int = job["retry_count"]
        """0 in the first attempt."""
        self.task = task_name(job)
        """The task's name, or None for another payload."""
        self.data: Any = job["data"]
        """The payload, which for a task has `args` and `kwargs` as JSON."""
        self.batch: JobBatch[Any] | None = batch_of(client, job, self._lacks_lease) if "batch_id" in job else None
        """The batch of which the job is a member or the final job."""
        self._client = client
        self._job = job
        self._report = report
        self._is_cancelled = False
        self._has_timed_out = False
        self._cause = ""
        self._has_noticed = False
        self._coroutine: asyncio.Task[Any] | None = None
        self._is_typed = False
        self._has_ended = False
        self._steps: Steps | None = None
        """Created by the first step, sleep or wait."""

    @property
    def cancelled(self) -> bool:
        """Whether the task should end: it timed out, its lease has ended, as by a cancel, or the worker must stop."""
        self._has_noticed = self._is_cancelled
        return self._has_noticed

    @property
    def _is_abandoned(self) -> bool:
        """Whether the attempt was stopped without failing, so that its exception is not worth reporting."""
        return self._is_cancelled and not self._has_timed_out

    def _persist(self, request: Callable[[], Operation[R]]) -> Operation[R]:
        return AttemptRequests(self._client.connection, self._job, self._lacks_lease).persist(request)

    def _lacks_lease(self) -> bool:
        return self._is_cancelled or self._has_ended or "lease_generation" not in self._job

    def progress(self, value: object) -> None:
        """Sets the job's progress to a JSON value of up to 4 KiB. It does not wait for the server."""
        value = copy_json("progress", value, repair=True)
        if value is None or len(encode(value)) > _PROGRESS_BYTES_MAX:
            raise invalid_field("progress", value, f"JSON of at most {_PROGRESS_BYTES_MAX} bytes, other than None")
        self._report("progress", value)

    def log(self, line: str) -> None:
        """Appends a line to the job's log. It does not wait for the server."""
        self._report("log", valid_text(str(line)[:_LINE_LENGTH_MAX]))

    def step(self, name: str, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Calls the function and stores its result, or returns the result that an earlier run of the job has stored.

        The result must be JSON, unless the task is typed and the function has a return annotation.
        """
        return cast(R, run(self._blocking_steps("step").run(name, function, args, kwargs)))

    async def astep(self, name: str, function: Callable[P, Awaitable[R]], /, *args: P.args, **kwargs: P.kwargs) -> R:
        return cast(R, await arun(self._use_steps().run(name, function, args, kwargs)))

    def sleep(self, name: str, duration: Duration | datetime) -> None:
        """Suspends the job, without using a slot or an attempt. The task then runs again from the top."""
        run(self._blocking_steps("sleep").sleep(name, duration))

    async def asleep(self, name: str, duration: Duration | datetime) -> None:
        await arun(self._use_steps().sleep(name, duration))

    @overload
    def wait_for_signal(self, name: str, *, timeout: Duration | None = None, type: type[R]) -> R: ...
    @overload
    def wait_for_signal(self, name: str, *, timeout: Duration | None = None, type: object = None) -> Any: ...
    def wait_for_signal(self, name: str, *, timeout: Duration | None = None, type: object = None) -> Any:
        """Suspends the job until it has a signal of this name, and returns the data, which Pydantic converts to `type`.

        Raises `SignalTimeoutError` after `timeout`.
        """
        return run(self._blocking_steps("wait_for_signal").wait_for_signal(name, timeout, type))

    @overload
    async def await_for_signal(self, name: str, *, timeout: Duration | None = None, type: type[R]) -> R: ...
    @overload
    async def await_for_signal(self, name: str, *, timeout: Duration | None = None, type: object = None) -> Any: ...
    async def await_for_signal(self, name: str, *, timeout: Duration | None = None, type: object = None) -> Any:
        return await arun(self._use_steps().wait_for_signal(name, timeout, type))

    @overload
    def parent_outputs(self, task: None = None) -> dict[str, Any]: ...
    @overload
    def parent_outputs(self, task: Task[..., R, Any]) -> dict[str, R]: ...
    def parent_outputs(self, task: Task[..., Any, Any] | None = None) -> dict[str, Any]:
        """Returns the JSON outputs of the job's completed parents by `ref`, or the typed results of those of `task`.

        Raises `output_unavailable` if one was deleted. If a worker could not store one, reading that entry raises it.
        """
        return run(self._parent_outputs(task))

    @overload
    async def aparent_outputs(self, task: None = None) -> dict[str, Any]: ...
    @overload
    async def aparent_outputs(self, task: Task[..., R, Any]) -> dict[str, R]: ...
    async def aparent_outputs(self, task: Task[..., Any, Any] | None = None) -> dict[str, Any]:
        return await arun(self._parent_outputs(task))

    def _parent_outputs(self, task: Task[..., Any, Any] | None) -> Operation[dict[str, Any]]:
        path = f"/jobQueues/{self.queue}/jobs/{self.id}/parents"
        pages = yield from self._persist(lambda: self._client.connection.whole_pages(path, include_outputs="true"))
        if count := max(page.get("deleted_output_count", 0) for page in pages):
            message = f"{count} of the parents of job {self.id} had an output that was deleted"
            raise MillpondError("output_unavailable", message, value=self.id)
        parents = {job.get("ref", job["id"]): job for page in pages for job in page["jobs"]}
        outputs = {}
        for ref, job in parents.items():
            if job["state"] != "completed" or (task and (yield from self._task_of(job)) != task.name):
                continue
            if "output_error" in job:
                outputs[ref] = output_unavailable(job["id"], job["output_error"])
            else:
                outputs[ref] = task._rules.types.load_result(job.get("output")) if task else job.get("output")
        is_whole = not any(isinstance(output, MillpondError) for output in outputs.values())
        return outputs if is_whole else cast(dict[str, Any], _IncompleteOutputs(outputs))

    def _task_of(self, parent: Wire) -> Operation[str | None]:
        path = f"/jobQueues/{parent['queue']}/jobs/{parent['id']}"
        return task_name((yield from self._persist(lambda: self._client.connection.request("GET", path))))

    def _use_steps(self) -> Steps:
        with _creating_steps:
            self._steps = self._steps or Steps(self)
        return self._steps

    def _blocking_steps(self, method: str) -> Steps:
        steps = self._use_steps()
        if self._coroutine and self._coroutine.get_loop() is asyncio._get_running_loop():
            steps.fail(f"{method}() would block the event loop: use `await job.a{method}()`")
        return steps

    def _end_steps(self) -> None:
        """Waits for the steps in flight, and raises their verdict. It belongs in a `finally` around the task."""
        self._has_ended = True
        if self._steps:
            run(self._steps.join())
            self._raise_verdict()

    def _raise_verdict(self) -> None:
        if self._steps and not self._has_timed_out:
            self._steps.raise_verdict(sys.exception())

    def _cancel(self, cause: str) -> None:
        self._cause, self._is_cancelled = cause, True
        if coroutine := self._coroutine:
            self._has_noticed = True
            # The loop of another thread may have closed meanwhile.
            with suppress(RuntimeError):
                coroutine.get_loop().call_soon_threadsafe(coroutine.cancel, cause)


async def cancellable(awaitable: Awaitable[object]) -> object:
    """Awaits the current job's coroutine, on any loop, so that cancelling the job cancels it."""
    context = running.get()
    context._coroutine = asyncio.current_task()
    if context._is_cancelled:
        context._cancel(context._cause)
    try:
        return await awaitable
    finally:
        context._coroutine, context._has_ended = None, True
        if context._steps:
            await arun(context._steps.join())


def current_job() -> JobContext:
    """Returns the job that the calling task runs."""
    try:
        return running.get()
    except LookupError:
        raise RuntimeError("current_job() works only in a task that a worker or a test server runs") from None
