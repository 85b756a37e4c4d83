"""Lets a web server and a worker share Django's SQLite database. Both functions receive `connection_created`."""

from contextlib import suppress
from typing import Any
from weakref import WeakSet

from .._running import RunningJob, running

_BUSY_TIMEOUT_MS = 30_000

_has_waited: WeakSet[RunningJob] = WeakSet()


def prepare_for_web(connection: Any, **_: object) -> None:
    # With ATOMIC_REQUESTS, even requests that only read would run one at a time.
    if _is_shared(connection) and not connection.settings_dict["ATOMIC_REQUESTS"]:
        _lock_at_begin(connection)


def prepare_for_task(connection: Any, **_: object) -> None:
    if not _is_shared(connection):
        return
    _lock_at_begin(connection)
    # The transaction that enqueued the task may still be open. It holds the write lock, so this waits for its rows.
    # A second connection of the task could wait for the first.
    if (job := running.get(None)) and job not in _has_waited:
        _has_waited.add(job)
        with suppress(connection.Database.OperationalError):
            connection.connection.executescript("begin immediate; rollback")
    # The next task has to connect, and wait, again.
    connection.close_at = 0


def _is_shared(connection: Any) -> bool:
    return connection.vendor == "sqlite" and connection.alias == "default" and not connection.is_in_memory_db()


def _lock_at_begin(connection: Any) -> None:
    """A deferred transaction that reads and then writes cannot wait for another writer: it fails at once."""
    if "transaction_mode" not in connection.settings_dict["OPTIONS"]:
        connection.transaction_mode = "IMMEDIATE"
    if "timeout" not in connection.settings_dict["OPTIONS"]:
        connection.connection.execute(f"pragma busy_timeout = {_BUSY_TIMEOUT_MS}")
