"""The job that the current thread or coroutine runs."""

from contextvars import ContextVar
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._context import JobContext

running: ContextVar["JobContext"] = ContextVar("millpond_job")
handling_encoded = ContextVar("millpond_handling_encoded", default=False)
"""Whether the SDK is checking a value that a codec protects."""
