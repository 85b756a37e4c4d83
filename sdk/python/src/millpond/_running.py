"""The job that the current thread or coroutine runs."""

from contextvars import ContextVar
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._context import JobContext

running: ContextVar["JobContext"] = ContextVar("millpond_job")
encoded_attempts: set[object] = set()
"""A token for each attempt in this process whose values a codec protects."""
