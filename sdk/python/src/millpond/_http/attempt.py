"""The requests of a running task, which are repeated through an outage."""

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar

from .._clock import now
from .._errors import MillpondError
from .._operation import Operation, Sleep
from .._records import Wire
from .connection import RETRY_INTERVAL, Connection, is_outage, is_transient, is_worker_outage

T = TypeVar("T")

PROXY_RULE_AFTER = 30.0
"""How long a proxy may refuse one request while the routine ones pass. It then has a rule against that request."""


@dataclass
class AttemptRequests:
    server: Connection
    job: Wire
    has_ended: Callable[[], bool]

    def persist(self, request: Callable[[], Operation[T]]) -> Operation[T]:
        give_up_at = math.inf
        is_uncertain = False
        while True:
            try:
                return (yield from request())
            except MillpondError as error:
                is_uncertain |= error.effect == "unknown"
                if is_uncertain:
                    error.effect = "unknown"
                # A full quota is no outage: only finishing jobs frees it.
                may_pass = error.code in ("unexpected_response", "internal") and is_worker_outage(error)
                if self.has_ended() or not (is_transient(error) or (may_pass and now() < give_up_at)):
                    raise
                is_page = not is_outage(error)
            is_refused_alone = is_page and (yield from self._reaches_server())
            give_up_at = min(give_up_at, now() + PROXY_RULE_AFTER) if is_refused_alone else math.inf
            yield Sleep(RETRY_INTERVAL)

    def _reaches_server(self) -> Operation[bool]:
        body = {"jobs": [{name: self.job[name] for name in ("id", "lease_generation")}]}
        try:
            yield from self.server.request("POST", f"/jobQueues/{self.job['queue']}:touch", body, retry=False)
        except MillpondError:
            return False
        return True
