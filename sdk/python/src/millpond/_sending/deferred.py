"""A send that waits for the commit of Django's `atomic()`. It is sent once: at the commit, or when a handle is read."""

import contextvars
import threading
from collections.abc import Callable
from typing import Protocol

from .._operation import Operation, run


class Transaction(Protocol):
    def add(self, send: "DeferredSend") -> None: ...

    def unsent(self) -> "list[DeferredSend]":
        """Returns the sends that wait for it, in order. A rollback removes them."""

    def warn(self, subject: str) -> None:
        """Reports that jobs did not wait for it."""


class DeferredSend:
    batch_id = ""
    """The stored batch that it changes."""

    def __init__(self, transaction: Transaction, subject: str, send: Callable[[object], Operation[object]]) -> None:
        """`send` takes the connection on which it writes the jobs, or None to post them."""
        self._transaction = transaction
        self._subject = subject
        self._send: Callable[[object], Operation[object]] | None = send
        # It has the caller's trace.
        self._context = contextvars.copy_context()
        self._lock = threading.RLock()
        transaction.add(self)

    @property
    def is_sent(self) -> bool:
        return self._send is None

    def note_batch(self, id: str) -> None:
        self.batch_id = id

    def send(self, connection: object = None) -> None:
        with self._lock:
            if send := self._send:
                self._send = None
                self._context.run(run, send(connection))

    def send_early(self) -> None:
        """The reader of a handle may wait for its job, which would never start before the commit."""
        with self._lock:
            if not self.is_sent and self in self._transaction.unsent():
                self._transaction.warn(self._subject)
                self.send()
