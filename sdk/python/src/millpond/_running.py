"""The job that the current thread or coroutine runs."""

from contextvars import ContextVar
from typing import Protocol
from weakref import WeakSet


class RunningJob(Protocol):
    """The part of `JobContext` that the modules below it use."""

    id: str
    queue: str
    task: str | None
    retry_count: int


running: ContextVar[RunningJob] = ContextVar("millpond_job")
jobs_with_codec: WeakSet[RunningJob] = WeakSet()
encoded_attempts: set[object] = set()
"""A token for each attempt in this process whose values a codec protects."""
