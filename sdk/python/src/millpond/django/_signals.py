"""Sends `task_finished`."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from django.utils import timezone

from .._attempt.state import AttemptState
from .._client import EventName
from .._context import current_job, current_run
from .._errors import MillpondError
from .._operation import run
from ._api import TaskResult, TaskResultStatus, signals
from ._results import update


def announce_end(backend: type, result: TaskResult[..., Any]) -> None:
    # The outcome of an interrupted attempt is not stored.
    if not current_job().cancelled and not current_run().attempt.is_check:
        signals.task_finished.send_robust(backend, task_result=result)


def announce_failure(backend: type, result: TaskResult[..., Any], error: BaseException) -> None:
    """Waits for the settlement of a last attempt that a circuit breaker may refund, and for that of a departure."""
    job = current_job()
    task_run = current_run()

    def announce(*, is_retried: bool) -> None:
        if is_retried:
            update(result, status=TaskResultStatus.READY)
        else:
            update(result, status=TaskResultStatus.FAILED, finished_at=timezone.now())
        announce_end(backend, result)

    def on_stored(event: EventName) -> None:
        # Django's own receiver logs the exception that is being handled.
        try:
            raise error
        except type(error):
            with task_run.attempt.as_current():
                announce(is_retried=event == "retried")

    may_retry = task_run.may_retry_after(error)
    has_retries_left = job.retry_count < task_run.retry_limit
    has_departed = task_run.steps and task_run.steps.waits_for_release
    if has_departed or (may_retry and not has_retries_left and not job.cancelled and _has_breaker(task_run.attempt)):
        task_run.listen(on_stored)
    else:
        announce(is_retried=may_retry and has_retries_left)


def _has_breaker(attempt: AttemptState) -> bool:
    """Asks the server, because an operator can have added one."""
    with suppress(MillpondError):
        queue = run(attempt.client.connection.request("GET", f"/jobQueues/{attempt.queue}", retry=False))
        return "circuit_breaker" in queue["spec"]
    return bool(attempt.client.queue_options[attempt.queue].get("circuit_breaker"))
