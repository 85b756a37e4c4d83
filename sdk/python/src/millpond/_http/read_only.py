"""Keeps the writes of every client from its server, during a check of waiting jobs."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from threading import Event
from typing import Any, NoReturn

from .._errors import MillpondError
from .._records import Wire
from .._wire.names import new_id

_READING_POSTS = (":find", ":follow", ":sampleWaiting")

_in_context = ContextVar("millpond_read_only", default=False)
_in_process = Event()


class NoResponse(MillpondError):
    """A call needs more of the response to a dropped write than the SDK can make up."""


def is_read_only() -> bool:
    return _in_context.get() or _in_process.is_set()


@contextmanager
def without_writes() -> Iterator[None]:
    """Also applies to whatever copies the context meanwhile, for as long as that runs."""
    token = _in_context.set(True)
    try:
        yield
    finally:
        _in_context.reset(token)


def stop_writes_of_process() -> None:
    """Also applies to the threads that inherit no context."""
    _in_process.set()


def is_dropped(method: str, path: str) -> bool:
    return method != "GET" and is_read_only() and not path.endswith(_READING_POSTS)


class DroppedWrite(dict[str, Any]):
    """A response in which a send has succeeded, and any other write has affected no job.

    An error would take a workflow off its path, which would look like a departure.
    """

    def __init__(self, method: str, path: str, body: object) -> None:
        jobs: list[Wire] = body.get("jobs", []) if isinstance(body, dict) else []
        queue = path.rpartition("/")[2].partition(":")[0]
        results = [{"queue": job.get("queue", queue), "id": job.get("id") or new_id(), "created": True} for job in jobs]
        super().__init__(results=results, batch={"id": new_id()}, message_ids=[new_id()], created=True, ids=[], jobs=[])
        self._request = f"{method} {path}"

    def __missing__(self, name: str) -> NoReturn:
        raise NoResponse("invalid_state", f"a check sends no {self._request}; make that call inside a step")
