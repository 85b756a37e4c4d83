"""Reports failed attempts to Sentry, once the application has initialized sentry-sdk 2 or later."""

import sys
from contextlib import ExitStack
from typing import Any

from .._running import RunningJob
from .tracing import harmless

_FLUSH_TIMEOUT = 2.0


def _sdk() -> Any:
    sdk: Any = sys.modules.get("sentry_sdk")
    return sdk if hasattr(sdk, "get_client") and sdk.get_client().is_active() else None


def is_active() -> bool:
    return _sdk() is not None


def scope(job: RunningJob, *, is_nested: bool = False) -> ExitStack:
    """Enters a scope whose user, tags and breadcrumbs do not reach other jobs.

    One that is nested in that of a batch handler's call keeps the call's breadcrumbs and trace.
    """
    stack = ExitStack()
    if sdk := _sdk():
        with harmless("Sentry"):
            isolated = stack.enter_context(sdk.isolation_scope())
            if not is_nested:
                isolated.clear_breadcrumbs()
                isolated.set_new_propagation_context()
            isolated.set_transaction_name(job.task or job.queue, source="task")
            isolated.set_tag("millpond.queue", job.queue)
            isolated.set_context("millpond", {"job_id": job.id, "retry_count": job.retry_count})
    return stack


def capture(error: BaseException) -> None:
    if sdk := _sdk():
        with harmless("Sentry"):
            sdk.capture_exception(error)


def flush() -> None:
    """Waits for the reports, which would be lost if the process were killed."""
    if sdk := _sdk():
        with harmless("Sentry"):
            sdk.flush(_FLUSH_TIMEOUT)
