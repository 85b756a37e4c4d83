"""Translates jobs into Django's tasks and results."""

from __future__ import annotations

import dataclasses
import re
import sys
from datetime import datetime
from typing import Any, cast

from django.conf import settings
from django.utils import timezone

from .._errors import UnknownTaskError, output_unavailable
from .._records import Job
from .._tasks.registry import read_payload
from ._api import Task, TaskError, TaskResult, TaskResultStatus

_STATUSES = {"created": "READY", "retry": "READY", "active": "RUNNING", "completed": "SUCCESSFUL"}
_PRIORITY_MAX = 100
# The server records only the workers of failed attempts.
_UNKNOWN_WORKER = "millpond"


def find_task(path: str) -> Task[..., Any]:
    """Looks only in modules that are loaded, so that a payload cannot import one."""
    module, _, name = path.rpartition(".")
    task: Any = getattr(sys.modules.get(module), "__dict__", {}).get(name)
    if not issubclass(type(task), Task):
        raise UnknownTaskError(
            f"there is no task {path!r}; define it in an app's tasks.py, or list its module in imports"
        )
    return cast("Task[..., Any]", task)


def update(result: TaskResult[..., Any], **fields: object) -> None:
    for name, value in fields.items():
        object.__setattr__(result, name, value)


def task_error(name: str, traceback: str) -> TaskError:
    """Django imports the class, so a failure without one, such as a timeout, gets Millpond's."""
    if name in vars(sys.modules["builtins"]):
        name = f"builtins.{name}"
    elif not re.fullmatch(r"\w+(\.[\w<>]+)+", name):
        name = "millpond.JobFailedError"
    return TaskError(exception_class_path=name, traceback=traceback)


def task_result(job: Job, alias: str) -> TaskResult[..., Any]:
    path, args, kwargs = read_payload(job.data)
    priority = max(min(job.priority, _PRIORITY_MAX), -_PRIORITY_MAX)
    is_deferred = job.state == "created" and job.start_at > job.create_time
    run_after = _local(job.start_at) if is_deferred else None
    task = dataclasses.replace(
        find_task(path), priority=priority, queue_name=job.queue, backend=alias, run_after=run_after
    )
    workers = {attempt.number: attempt.worker for attempt in job.attempts}
    attempts = job.retry_count + 1 if job.start_time and job.state != "created" else 0
    # Django reads SUCCESSFUL as having a return value, which would be a wrong None.
    status = "FAILED" if job.output_error else _STATUSES.get(job.state, "FAILED")
    return TaskResult(
        task=task,
        id=job.id,
        status=TaskResultStatus(status),
        enqueued_at=_local(job.create_time),
        started_at=_local(job.attempts[0].start_time if job.attempts else job.start_time),
        last_attempted_at=_local(job.start_time),
        finished_at=_local(job.finish_time),
        args=args,
        kwargs=kwargs,
        backend=alias,
        errors=_errors(job),
        worker_ids=[workers.get(number + 1) or _UNKNOWN_WORKER for number in range(attempts)],
    )


def _errors(job: Job) -> list[TaskError]:
    texts = [attempt.error or attempt.outcome for attempt in job.attempts]
    errors = [task_error(re.split("[:\n]", text)[0], text) for text in texts]
    # An attempt keeps only the start of its error, but the output has the whole of the last one.
    if job.state != "completed" and isinstance(job.output, dict) and {"name", "stack"} <= job.output.keys():
        errors[-1:] = [task_error(str(job.output["name"]), str(job.output["stack"]))]
    if job.state == "cancelled":
        errors.append(task_error("millpond.JobCancelledError", "the job was cancelled"))
    if job.output_error:
        unavailable = output_unavailable(job.id, job.output, job.output_error)
        errors.append(task_error("millpond.MillpondError", str(unavailable)))
    return errors


def _local(time: datetime | None) -> datetime | None:
    return time if time is None or settings.USE_TZ else timezone.make_naive(time)
