"""The requests of a running task, which are repeated through an outage."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar

from .._errors import MillpondError
from .._operation import Operation, Sleep
from .._records import Wire
from .connection import RETRY_INTERVAL, Connection, is_transient
from .retry import Retries

T = TypeVar("T")


@dataclass
class AttemptRequests:
    server: Connection
    job: Wire
    has_ended: Callable[[], bool]

    def persist(self, request: Callable[[], Operation[T]]) -> Operation[T]:
        retries = Retries(self._touch)
        is_uncertain = False
        while True:
            try:
                return (yield from request())
            except MillpondError as error:
                is_uncertain |= error.effect == "unknown"
                if is_uncertain:
                    error.effect = "unknown"
                # A full quota is no outage: only finishing jobs frees it.
                is_temporary = is_transient(error) or error.code in ("unexpected_response", "internal")
                if self.has_ended() or not is_temporary or not (yield from retries.may_pass(error)):
                    raise
            yield Sleep(RETRY_INTERVAL)

    def _touch(self) -> Operation[object]:
        body = {"jobs": [{name: self.job[name] for name in ("id", "lease_generation")}]}
        return self.server.request("POST", f"/jobQueues/{self.job['queue']}:touch", body, retry=False)
