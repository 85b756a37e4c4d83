"""The jobs that died with a process. They run alone next, in turn, so that one cannot keep taking the others along."""

import math
from collections import OrderedDict
from typing import Literal

from .._clock import now
from .._tasks.execution import RELEASE
from .lease import GRACE, Lease
from .leases import Leases
from .process import Process

_SUSPECTS_MAX = 10_000
# A lease that is no older still covers a whole attempt.
_FRESH_LEASE_AGE = 2.0
# How long their process stays for a suspect that was released, and returns with a new lease.
_IDLE_WAIT = 2.0


class Suspects:
    def __init__(self, leases: Leases) -> None:
        self.waiting: list[Lease] = []
        self._leases = leases
        self._needs: OrderedDict[str, Literal["any lease", "fresh lease"]] = OrderedDict()
        """By job ID. A job gets one run on an old lease, which may be too short for it."""
        self._retire_at = math.inf

    def take_from(self, leases: list[Lease]) -> list[Lease]:
        """Queues the fetched jobs that are suspects, and returns the others."""
        self.waiting += [lease for lease in leases if lease.job["id"] in self._needs]
        return [lease for lease in leases if lease.job["id"] not in self._needs]

    def add_jobs_of(self, process: Process) -> None:
        # They keep their leases, because another worker would run them together again. The newest runs first, because
        # an older one may wait for its result.
        self.waiting += reversed(process.survivors)
        for id in process.suspect_ids:
            self._needs.setdefault(id, "any lease")
        while len(self._needs) > _SUSPECTS_MAX:
            self._needs.popitem(last=False)

    def release_all(self) -> None:
        while self.waiting:
            self._leases.settle(self.waiting.pop(), RELEASE)

    def advance(self, process: Process | None) -> None:
        """Takes the process that is reserved for them, if there is one."""
        self.waiting = [lease for lease in self.waiting if not self._start_or_release(lease, process)]
        if not process or not process.free:
            self._retire_at = now() + _IDLE_WAIT
        elif now() >= self._retire_at:
            process.stop()

    def _start_or_release(self, lease: Lease, process: Process | None) -> bool:
        id = lease.job["id"]
        age = now() - (lease.expires_at - GRACE - lease.timeout)
        if not lease.is_open or age > max(_FRESH_LEASE_AGE, lease.timeout / 2):
            self._leases.settle(lease, RELEASE)
        elif not process or not process.free or now() >= lease.certain_until:
            return False
        elif age <= _FRESH_LEASE_AGE:
            self._needs.pop(id, None)
            process.start([[lease]])
        elif self._needs.get(id) == "fresh lease":
            self._leases.settle(lease, RELEASE)
        else:
            self._needs[id] = "fresh lease"
            process.start([[lease]], give_up_at=lease.expires_at - GRACE / 2)
        return True
