"""What a running task knows about its job."""

import asyncio
import logging
import math
import os
import sys
import threading
from collections import UserDict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, suppress
from contextvars import Context
from typing import TYPE_CHECKING, Any, TypeVar, cast, overload

from ._batch import JobBatch, batch_of
from ._calls.methods import CallMethods
from ._client import Client, EventName
from ._clock import now
from ._endings import read_failure
from ._errors import CodecError, MillpondError, TerminalError, output_unavailable
from ._http.attempt import AttemptRequests
from ._operation import Operation, arun, run
from ._options import parse_duration
from ._records import JobCaller, JobFailure, Wire, read_caller, task_name
from ._running import running
from ._step_call import running_step
from ._steps.arguments import ParsedArguments
from ._steps.lanes import Lane
from ._steps.logbook import Logbook
from ._steps.methods import StepMethods
from ._steps.runner import Steps
from ._steps.store import InlineSteps, ServerSteps
from ._streams.emitter import Emitter
from ._task import Task
from ._tasks.completion import Completion, complete
from ._tasks.rules import DEFAULT_RULES, TaskRules
from ._warnings import warn_once
from ._wire.json import copy_report, valid_text

if TYPE_CHECKING:
    from ._tasks.execution import Settlement

__all__ = ["JobContext", "cancellable", "current_job", "describe", "running", "task_logger"]

R = TypeVar("R")

_PROGRESS_BYTES_MAX = 4096
# One more than the server's limit in bytes, so that it still marks the line as truncated.
_LINE_LENGTH_MAX = 4097

_creating_steps = threading.Lock()
_logger = logging.getLogger("millpond.task")


def task_logger() -> logging.Logger:
    """`dictConfig` and `fileConfig` disable existing loggers by default, and even a task can call them."""
    _logger.disabled = False
    return _logger


def describe(job: Wire) -> str:
    task = task_name(job)
    name = f" ({task[:200]})" if task and task.isprintable() else ""
    return f"job {job['id']}{name} in {job['queue']}"


def warn_of_lost_reports(job_id: str, reason: str) -> None:
    warn_once(f"dropped chunks, log lines or progress of job {job_id}: {reason}")


def _in_this_process(job_id: str, report: Callable[[str, object], object]) -> Callable[[str, object], object]:
    """A forked process inherits the current job, but not the way to its worker."""
    pid = os.getpid()

    def checked(kind: str, value: object) -> object:
        if os.getpid() == pid:
            return report(kind, value)
        if kind in ("chunk", "log", "progress"):
            warn_of_lost_reports(job_id, "a forked process cannot emit() or report; return the values to the task")
        return None

    return checked


class _IncompleteOutputs(UserDict[str, Any]):
    """Raises the error that stands in for a missing output. `values()` and `get()` of a `dict` would bypass this."""

    def __getitem__(self, ref: str) -> Any:
        output = super().__getitem__(ref)
        if isinstance(output, MillpondError):
            raise output
        return output


class JobContext(StepMethods, CallMethods):
    _postpone: "Callable[[JobContext, str], Operation[Settlement | None]] | None" = None
    """A worker's way to leave a refused input to another worker. It returns None once the job has waited too long."""
    _refusal: TerminalError | CodecError | None = None
    _postponement: "Settlement | None" = None
    _completion: Completion | None = None
    _on_stored: Callable[[EventName], None] | None = None
    """A listener for the event of this attempt alone."""
    _local_steps: InlineSteps | None = None
    _stubs: Mapping[str, Callable[..., object]] = {}

    def __init__(
        self,
        client: Client,
        job: Wire,
        report: Callable[[str, object], object],
        rules: TaskRules = DEFAULT_RULES,
        tasks: Mapping[str, Task[..., Any, Any]] | None = None,
    ) -> None:
        self.id: str = job["id"]
        self.queue: str = job["queue"]
        self.retry_count: int = job["retry_count"]
        """0 in the first attempt."""
        self.cost: int | None = job.get("cost")
        """What each start uses of its queue's named limit. None means 1."""
        self.task = self.queue if rules.is_bare else task_name(job)
        """The task's name, or None for another payload."""
        self.data: Any = job["data"]
        """The payload, which for a task has `args` and `kwargs` as JSON."""
        self.batch: JobBatch[Any] | None = batch_of(client, job, self._lacks_lease) if "batch_id" in job else None
        """The batch of which the job is a member or the final job."""
        self._client = client
        self._job = job
        self._report = _in_this_process(self.id, report)
        self._emitter = Emitter(self.id, self._report, client.coder)
        self._logbook = Logbook(self._report)
        self._is_cancelled = False
        self._has_timed_out = False
        self._cause = ""
        self._has_noticed = False
        self._coroutine: asyncio.Task[Any] | None = None
        self._rules = rules
        self._tasks = tasks or {}
        self._started = now()
        self._is_stopping = False
        self._keeps_input = True
        self._unsaved_input: Wire = {}
        self._saves_input_first = False
        self._source_input: object = None
        self._has_ended = False
        self._steps: Steps | None = None
        """Created from the stored steps, or by the first step, sleep or wait."""

    @property
    def caller(self) -> JobCaller | None:
        """The job whose call has sent this one."""
        return read_caller(self._job)

    @property
    def failure(self) -> JobFailure | None:
        """In a task that `on_failure` names, the job that did not complete."""
        return read_failure(self._job)

    @property
    def cancelled(self) -> bool:
        """Whether the task should end: it timed out, its lease has ended, as by a cancel, or the worker must stop.

        Failing or releasing its own job sets it too, unless the task passes the `Job` that its handler received.
        """
        self._notice_cancellation()
        return self._has_noticed

    def _notice_cancellation(self) -> None:
        self._has_noticed = self._is_cancelled

    @property
    def jobs(self) -> "Sequence[JobContext]":
        """The jobs of the current call: all those of a batch handler, and otherwise only this one."""
        return (self,)

    def _refuse_in_batch_handler(self, feature: str) -> None:
        if self._rules.is_batch:
            raise TerminalError(f"a batch handler cannot use {feature}: use a task or @app.handler")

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
        value = copy_report("progress", value, _PROGRESS_BYTES_MAX, may_be_none=False)
        stored = self._client.coder.encode_or_drop("progress", value, _PROGRESS_BYTES_MAX)
        if "data" in stored:
            self._logbook.add("progress", stored["data"], is_in_step=bool(self._emitter.calling_step()))

    def emit(self, value: object) -> None:
        """Appends a JSON value of up to 64 KiB to the job's stream. It does not wait for the server.

        Any other value raises `InvalidReportError`, and lone surrogates become U+FFFD. A plain thread's chunks belong
        to the running step, so use `asyncio.to_thread` if several steps run.
        """
        self._emitter.emit(value, self._steps.journal if self._steps else None)

    def _flush_chunks(self) -> Operation[None]:
        return self._emitter.flush(lambda: self._is_cancelled)

    def log(self, line: str) -> None:
        """Appends a line to the job's log. It does not wait for the server."""
        self._logbook.add("log", _log_line(line), is_in_step=bool(self._emitter.calling_step()))

    def _log_notice(self, line: str) -> None:
        """Appends a line of the SDK's own, which is new even during a replay."""
        self._report("log", _log_line(line))

    @overload
    def complete(self, *, connection: object) -> None: ...
    @overload
    def complete(self, *, connection: object, output: R) -> R: ...
    def complete(self, *, connection: object, output: object = None) -> object:
        """Completes the job when the connection's transaction commits, and returns `output`.

        After a commit, the task's own exception is ignored, and so is its result, with a warning if it differs. After a
        rollback, they settle the job as usual. Raises `lease_lost` if the attempt has ended, so that the transaction
        rolls back.

        Inline, and in a test without PostgreSQL, the job completes with `output` when the task returns.
        """
        self._completion = run(complete(self, connection, output))
        return output

    @overload
    async def acomplete(self, *, connection: object) -> None: ...
    @overload
    async def acomplete(self, *, connection: object, output: R) -> R: ...
    async def acomplete(self, *, connection: object, output: object = None) -> object:
        self._completion = await arun(complete(self, connection, output))
        return output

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
            if job["state"] != "completed" or (task and not (yield from self._is_job_of(task, job))):
                continue
            if "output_error" in job:
                outputs[ref] = output_unavailable(job["id"], job["output_error"])
                continue
            try:
                output = self._client.coder.decode(f"the result of job {job['id']}", job.get("output"))
            except CodecError as error:
                outputs[ref] = error
            else:
                outputs[ref] = task._rules.types.load_result(output) if task else output
        is_whole = not any(isinstance(output, MillpondError) for output in outputs.values())
        return outputs if is_whole else cast(dict[str, Any], _IncompleteOutputs(outputs))

    def _is_job_of(self, task: Task[..., Any, Any], parent: Wire) -> Operation[bool]:
        if task._rules.is_bare:
            return bool(parent["queue"] == task.queue)
        path = f"/jobQueues/{parent['queue']}/jobs/{parent['id']}"
        return task.name == task_name((yield from self._persist(lambda: self._client.connection.request("GET", path))))

    @property
    def _timeout(self) -> float:
        return min(parse_duration(self._job["expire_in"]), self._rules.timeout or math.inf)

    @property
    def _retry_limit(self) -> int:
        """It rises when a step that failed an attempt succeeds."""
        return max(int(self._job["retry_limit"]), self._steps.store.retry_limit if self._steps else 0)

    def _may_retry_after(self, error: BaseException) -> bool:
        is_final = self._steps is not None and self._steps.failures.is_final(error)
        return self._retry_limit > 0 and self._rules.retries(error) and not is_final

    def _time_after(self, since: float, wait: float) -> float:
        """Returns when a wait ends, which may use half of the attempt's remaining time."""
        return since + min(wait, (self._started + self._timeout - since) / 2)

    def _arguments(self, task: str, args: list[Any], kwargs: dict[str, Any]) -> tuple[list[Any], dict[str, Any]]:
        """Returns the task's parsed arguments. Invalid ones fail the job for good, unless it is postponed."""
        types = self._rules.types
        stored = self._steps and self._steps.stored_input
        parsed = ParsedArguments(types, stored, self._source_input, has_failure_task=bool(self._job.get("on_failure")))
        try:
            if self._rules.has_exact_signature:
                self._rules.check_call(task, args, kwargs)
        except TypeError as error:
            raise self._refuse_input(error) from None
        try:
            arguments = types.arguments(task, args, kwargs, parsed.load if self._keeps_input else types.load)
        except MillpondError as error:
            raise self._refuse_input(error) from None
        self._unsaved_input = parsed.unsaved
        self._saves_input_first = parsed.is_needed_by_failure_task
        return arguments

    def _save_input(self) -> Operation[None]:
        """The failure task needs the parsed arguments even if the job ends before it has stored a step."""
        if self._saves_input_first:
            yield from self._use_steps().save_input()

    def _refuse_input(self, cause: Exception) -> TerminalError:
        self._refusal = TerminalError(str(cause))
        return self._refusal

    def _postpone_refused_input(self) -> "Operation[Settlement | None]":
        """Returns the job's release, if it waits for another worker. The worker decides once."""
        if self._refusal and (postpone := self._postpone):
            self._postpone = None
            self._postponement = yield from postpone(self, str(self._refusal))
        return self._postponement

    def _isolate(self, steps: InlineSteps, stubs: Mapping[str, Callable[..., object]]) -> None:
        """For a unit test, keeps the steps in memory and replaces their functions by name."""
        self._local_steps = steps
        self._stubs = stubs

    def _note_changed_payload(self) -> None:
        """Middleware may have decrypted the arguments, which must then not be stored."""
        self._keeps_input = False

    def _stop_between_steps(self) -> None:
        self._is_stopping = True

    def _open_store(self) -> InlineSteps | ServerSteps:
        client = self._client
        if self._local_steps:
            return self._local_steps
        if not client.is_inline:
            return ServerSteps(client.connection, self._job, lambda: self._is_cancelled, client.coder)
        store = client.inline_steps.setdefault(self.id, InlineSteps(client.connection, self._job, client.coder))
        store.begin(self.retry_count)
        return store

    def _load_steps(self) -> Operation[None]:
        if self._rules.is_batch:
            return
        has_steps = any(map(self._job.get, ("step_count", "has_input", "has_run_under_lease")))
        source = self._job.get("source") or {}
        needs_source = self._rules.is_typed and "reason" in source
        if self._client.is_inline:
            has_steps = self.id in self._client.inline_steps
            if needs_source and (failed := self._client.inline_steps.get(source["id"])):
                self._source_input = failed.input
        if not has_steps and not (needs_source and source.get("has_input")):
            return
        store = self._open_store()
        listing = yield from store.load()
        self._source_input = listing.get("source_input", self._source_input)
        self._steps = Steps(self, store, listing)
        self._steps.gate.check_verdict()
        if self._job.get("resumed"):
            journal = self._steps.journal
            self._logbook.resume(journal, [] if journal.was_suspended else (yield from self._logged_lines()))

    def _logged_lines(self) -> Operation[list[str]]:
        # A repeated line is not worth an attempt.
        with suppress(MillpondError):
            path = f"/jobQueues/{self.queue}/jobs/{self.id}"
            job = yield from self._client.connection.request("GET", path, retry=False)
            return [line["text"] for line in job.get("logs", []) if line["attempt"] == self.retry_count + 1]
        return []

    def _use_steps(self) -> Steps:
        self._refuse_in_batch_handler("steps, sleeps, signals or calls")
        with _creating_steps:
            self._steps = self._steps or Steps(self, self._open_store(), {})
            if self._unsaved_input:
                self._steps.keep_input(self._unsaved_input)
                self._unsaved_input = {}
        return self._steps

    def _blocking(self, method: str) -> tuple[Steps, Lane]:
        steps = self._use_steps()
        if self._coroutine and self._coroutine.get_loop() is asyncio._get_running_loop():
            steps.gate.fail(f"{method}() would block the event loop: use `await job.a{method}()`")
        return steps, steps.lane(is_async=False)

    def _awaited(self) -> tuple[Steps, Lane]:
        steps = self._use_steps()
        return steps, steps.lane(is_async=True)

    def _as_current(self) -> AbstractContextManager[object]:
        """The thread of a pool does not inherit the task's context. `contextmanager` would fail on a frozen error."""
        stack = ExitStack()
        if running.get(None) is not self:
            stack.callback(running.reset, running.set(self))
        return stack

    def _branch_test(self) -> Callable[[Context], bool]:
        """Returns a test for the contexts of the caller's fellow branches, outside the functions of their steps."""
        job = running.get(None)
        outer_step = running_step.get()
        return lambda context: context.get(running) is job and context.get(running_step) is outer_step

    def _note_end(self) -> None:
        if self._steps and not self._has_ended:
            self._steps.note_end(sys.exception())
            if self._steps.gate.is_open:
                self._logbook.end()
        self._has_ended = True

    def _end_steps(self) -> None:
        """Waits for the steps in flight, and raises their verdict. It belongs in a `finally` around the task."""
        self._note_end()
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


def _log_line(line: object) -> str:
    return valid_text(str(line)[:_LINE_LENGTH_MAX])


async def cancellable(awaitable: Awaitable[object]) -> object:
    """Awaits the current job's coroutine, on any loop, so that cancelling the job cancels it."""
    context = running.get()
    context._coroutine = asyncio.current_task()
    if context._is_cancelled:
        context._cancel(context._cause)
    try:
        result = await awaitable
        if context._unstarted_calls:
            # The task can have returned right after `create_task(job.acall(…))`.
            await asyncio.sleep(0)
        return result
    finally:
        was_cancelled = context._is_cancelled or (context._steps and context._steps.has_cancelled_task)
        if was_cancelled and context._coroutine:
            # Since Python 3.13, a TaskGroup that raises an error leaves the cancellation pending for the next await.
            context._coroutine.uncancel()
        context._coroutine = None
        context._note_end()
        if context._steps:
            await arun(context._steps.join())


def current_job() -> JobContext:
    """Returns the job that the calling task runs."""
    try:
        return running.get()
    except LookupError:
        raise RuntimeError("current_job() works only in a task that a worker or a test server runs") from None
