"""What a running task knows about its job."""

import logging
from collections import UserDict
from collections.abc import Mapping, Sequence
from typing import Any, TypeVar, cast, overload

from ._attempt.state import AttemptState, Report, log_line
from ._batch import JobBatch, batch_of
from ._calls.methods import CallMethods
from ._client import Client
from ._completion import complete
from ._endings import read_failure
from ._errors import CodecError, MillpondError, output_unavailable
from ._operation import Operation, arun, run
from ._records import JobCaller, JobFailure, Wire, read_caller, task_name
from ._running import running
from ._step_methods import StepMethods
from ._steps.task_run import TaskRun
from ._task import Task
from ._task_rules import DEFAULT_RULES, TaskRules

R = TypeVar("R")

_PROGRESS_BYTES_MAX = 4096

_logger = logging.getLogger("millpond.task")


def task_logger() -> logging.Logger:
    """Enables it again, because `dictConfig` and `fileConfig` disable existing loggers, and a task can call them."""
    _logger.disabled = False
    return _logger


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


class JobContext(StepMethods, CallMethods):
    def __init__(
        self,
        client: Client,
        job: Wire,
        report: Report,
        rules: TaskRules = DEFAULT_RULES,
        tasks: Mapping[str, Task[..., Any, Any]] | None = None,
    ) -> None:
        attempt = AttemptState(client, job, report, rules, tasks or {})
        self.id: str = job["id"]
        self.queue: str = job["queue"]
        self.retry_count: int = job["retry_count"]
        """0 in the first attempt."""
        self.cost: int | None = job.get("cost")
        """What each start uses of its queue's named limit. None means 1."""
        self.task = attempt.task
        """The task's name, or None for another payload."""
        self.data: Any = job["data"]
        """The payload, which for a task has `args` and `kwargs` as JSON."""
        self.batch: JobBatch[Any] | None = batch_of(client, job, attempt.lacks_lease) if "batch_id" in job else None
        """The batch of which the job is a member or the final job."""
        self._run = TaskRun(attempt)
        self._attempt = attempt
        attempt.bind(self)

    @property
    def version(self) -> int:
        """In a workflow, its `version` when the job stored its first step. Otherwise 1."""
        return self._run.version

    @property
    def resumed(self) -> bool:
        """Whether this run continues an attempt, after a suspension or a stop between steps."""
        return bool(self._attempt.job.get("resumed"))

    @property
    def caller(self) -> JobCaller | None:
        """The job whose call has sent this one."""
        return read_caller(self._attempt.job)

    @property
    def failure(self) -> JobFailure | None:
        """In a task that `on_failure` names, the job that did not complete."""
        return read_failure(self._attempt.job)

    @property
    def cancelled(self) -> bool:
        """Whether the task should end: it timed out, its lease has ended, as by a cancel, or the worker must stop.

        Failing or releasing its own job sets it too, unless the task passes the `Job` that its handler received.
        """
        return self._attempt.notice_cancellation()

    @property
    def jobs(self) -> "Sequence[JobContext]":
        """The jobs of the current call: all those of a batch handler, and otherwise only this one."""
        return (self,)

    def progress(self, value: object) -> None:
        """Sets the job's progress to a JSON value of up to 4 KiB. It does not wait for the server."""
        value = self._attempt.rules.types.copy_report("progress", value, _PROGRESS_BYTES_MAX, may_be_none=False)
        stored = self._attempt.client.coder.encode_or_drop("progress", value, _PROGRESS_BYTES_MAX)
        if "data" in stored:
            self._run.logbook.add("progress", stored["data"], is_in_step=bool(self._run.emitter.calling_step()))

    def emit(self, value: object) -> None:
        """Appends a JSON value of up to 64 KiB to the job's stream. It does not wait for the server.

        A typed task can also emit models and dataclasses, which viewers get as JSON. Any other value raises
        `InvalidReportError`, and lone surrogates become U+FFFD. A plain thread's chunks belong to the running step, so
        use `asyncio.to_thread` if several steps run.
        """
        self._run.emitter.emit(value, self._run.steps.journal if self._run.steps else None)

    def log(self, line: str) -> None:
        """Appends a line to the job's log. It does not wait for the server."""
        self._run.logbook.add("log", log_line(line), is_in_step=bool(self._run.emitter.calling_step()))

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
        self._run.note_completion(run(complete(self._run, connection, output)))
        return output

    @overload
    async def acomplete(self, *, connection: object) -> None: ...
    @overload
    async def acomplete(self, *, connection: object, output: R) -> R: ...
    async def acomplete(self, *, connection: object, output: object = None) -> object:
        self._run.note_completion(await arun(complete(self._run, connection, output)))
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
        client = self._attempt.client
        path = f"/jobQueues/{self.queue}/jobs/{self.id}/parents"
        pages = yield from self._attempt.persist(lambda: client.connection.whole_pages(path, include_outputs="true"))
        if count := max(page.get("deleted_output_count", 0) for page in pages):
            message = f"{count} of the parents of job {self.id} had an output that was deleted"
            raise MillpondError("output_unavailable", message, value=self.id)
        parents = {job.get("ref", job["id"]): job for page in pages for job in page["jobs"]}
        outputs = {}
        for ref, job in parents.items():
            if job["state"] != "completed" or (task and not (yield from self._is_job_of(task, job))):
                continue
            if "output_error" in job:
                outputs[ref] = output_unavailable(job["id"], job.get("output"), job["output_error"])
                continue
            try:
                output = client.coder.decode(f"the result of job {job['id']}", job.get("output"))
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
        job = yield from self._attempt.persist(lambda: self._attempt.client.connection.request("GET", path))
        return task.name == task_name(job)


def current_job() -> JobContext:
    """Returns the job that the calling task runs."""
    try:
        return cast(JobContext, running.get())
    except LookupError:
        raise RuntimeError("current_job() works only in a task that a worker or a test server runs") from None


def run_of(job: JobContext) -> TaskRun:
    """Returns the SDK's side of a job's context."""
    return job._run


def current_run() -> TaskRun:
    return run_of(current_job())
