"""Distinguishes the server's database from a branch or a restored dump, which has the same queues but is never read.

The ID also changes with a restart or a failover, so only the server can say whether an unknown one is a copy.
"""

import math
from typing import Any

from ._clock import now
from ._errors import MillpondError
from ._operation import Operation
from ._records import Wire

DATABASE_ID = "md5(extract(epoch from pg_postmaster_start_time()) || ' ' || current_database())"
"""The expression whose value the server reports as a queue's `database_id`, from 0.5.0 on."""
CONFIRM_TIMEOUT = 2.0
"""Short, because the caller's transaction is open."""
_UNCONFIRMED_FOR = 10.0


class KnownDatabases:
    """The last database that was accepted for one server, and the last that was refused."""

    def __init__(self) -> None:
        self._accepted = ("", -math.inf)
        self._refused = ""

    def expected(self, queue: Wire) -> str:
        """Returns the ID that the database should have, which is empty with a server that reports none."""
        accepted, until = self._accepted
        return accepted if now() < until else str(queue.get("database_id", ""))

    def accept(self, database_id: str, read_queue: Operation[Any]) -> Operation[bool]:
        """Asks the server whether it uses this database. While it is down, only a known copy is refused."""
        try:
            queue = yield from read_queue
        except MillpondError as error:
            if error.code == "queue_not_found" or database_id == self._refused:
                return False
            self._accepted = (database_id, now() + _UNCONFIRMED_FOR)
            return True
        actual: str = queue.get("database_id", database_id)
        self._accepted = (actual, math.inf)
        if actual != database_id:
            self._refused = database_id
        return actual == database_id
