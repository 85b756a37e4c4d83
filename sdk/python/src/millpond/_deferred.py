"""A send that waits for the commit of Django's `atomic()`, unless a handle is read before it."""

import contextvars
import threading
from collections.abc import Callable
from typing import Protocol, TypeAlias

from ._operation import Operation, run

Send: TypeAlias = Callable[[object, bool], Operation[object]]
"""Takes the connection on which it writes the jobs, or None to post them, and whether a failure leads to a repeat."""


class Transaction(Protocol):
    def add(self, send: "DeferredSend") -> None: ...

    def unsent(self) -> "list[DeferredSend]":
        """Returns the sends that wait for it, in order. A rollback removes them."""

    def warn(self, subject: str) -> None:
        """Reports that jobs did not wait for it."""


class DeferredSend:
    batch_id = ""
    """The stored batch that it changes."""

    def __init__(self, transaction: Transaction, subject: str, send: Send) -> None:
        self._transaction = transaction
        self._subject = subject
        self._send: Send | None = send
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
                self._context.run(run, send(connection, False))

    def send_early(self) -> None:
        """The reader of a handle may wait for its job, which would never start before the commit.

        After a failure, the send waits again for the commit or a read. The IDs of its jobs make the repeat safe.
        """
        with self._lock:
            send = self._send
            if not send or self not in self._transaction.unsent():
                return
            # The send can itself read a handle.
            self._send = None
            try:
                self._context.run(run, send(None, True))
            except BaseException:
                self._send = send
                raise
            self._transaction.warn(self._subject)
