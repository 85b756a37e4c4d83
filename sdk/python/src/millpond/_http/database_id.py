"""Distinguishes the server's database from a branch or a restored dump, which has the same queues but is never read.

The ID also changes with a restart or a failover, so only the server can say whether an unknown one is a copy.
"""

import math
from collections.abc import Callable
from typing import Any, Literal

from .._clock import now
from .._errors import MillpondError
from .._operation import Operation
from .._records import Wire

DATABASE_ID = "md5(extract(epoch from pg_postmaster_start_time()) || ' ' || current_database())"
"""The expression whose value the server reports as a queue's `database_id`, from 0.5.0 on."""
_CONFIRM_TIMEOUT = 2.0
"""Short, because the caller's transaction is open."""
# How often the server is asked about a database that it has confirmed, and about one that it has not.
_CONFIRMED_FOR = 60.0
_UNCONFIRMED_FOR = 10.0

_Request = Callable[..., Operation[Any]]
_Response = Literal["reported", "no queue", "down"]


class KnownDatabases:
    """What one client knows about its server's database."""

    def __init__(self) -> None:
        self.expected = ""
        """The ID that the database should have, which is empty with a server that reports none."""
        self.has_matched = False
        """Whether this client has ever written to the server's database."""
        self._refused: set[str] = set()
        self._asked_at = -math.inf
        self._interval = _CONFIRMED_FOR

    def update(self, queue: Wire) -> None:
        """Takes the ID from a queue that the server has just returned."""
        database_id = queue.get("database_id", "")
        self._refused = (self._refused | {self.expected}) - {database_id}
        self._expect(database_id, _CONFIRMED_FOR)

    def refresh(self, request: _Request, queue: Wire) -> Operation[bool]:
        """Asks the server again if that is due, since it may have moved. Returns False if the queue is gone."""
        if now() < self._asked_at + self._interval:
            return True
        self._asked_at = now()
        return (yield from self._ask(request, queue, retry=False)) != "no queue"

    def accept(self, request: _Request, queue: Wire, database_id: str) -> Operation[bool]:
        """Asks whether the server uses this database. While it is down, a client that has matched assumes a restart."""
        response = yield from self._ask(request, queue, retry=True)
        if response == "no queue":
            return False
        if self.expected in ("", database_id):
            return True
        if response == "reported":
            self._refused.add(database_id)
            return False
        if not self.has_matched or database_id in self._refused:
            return False
        self._expect(database_id, _UNCONFIRMED_FOR)
        return True

    def _expect(self, database_id: str, interval: float) -> None:
        self.expected = database_id
        self._asked_at = now()
        self._interval = interval

    def _ask(self, request: _Request, queue: Wire, *, retry: bool) -> Operation[_Response]:
        """The server reads its database before it responds, so it never reports the ID from before a restart."""
        deadline = now() + _CONFIRM_TIMEOUT
        try:
            self.update((yield from request("GET", f"/jobQueues/{queue['id']}", deadline=deadline, retry=retry)))
        except MillpondError as error:
            if error.code != "queue_not_found":
                return "down"
            self._asked_at = -math.inf
            return "no queue"
        return "reported"
