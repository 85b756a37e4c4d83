"""Reports the failed tries of a workflow's steps as a task's failed attempts are: in the log, and to listeners."""

from .._attempt.state import AttemptState
from .._context import current_job, describe, task_logger
from .._events import AnnounceInRun, Announcement, FailureEvent
from .._operation import Loop, Operation


def announce_retry(loop: Loop, attempt: AttemptState, step: str, error: Exception, seconds: float) -> Operation[None]:
    if attempt.rules.logs_failures:
        task_logger().error("%s failed at step %r, which is retried", describe(attempt.job), step, exc_info=error)
    if attempt.client.middleware.listeners["retried"]:
        with attempt.as_current():
            event = FailureEvent(current_job(), error, seconds)
        yield AnnounceInRun(Announcement("retried", event), loop)
