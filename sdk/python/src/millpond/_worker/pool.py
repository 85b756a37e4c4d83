"""Keeps the configured number of processes running, and divides jobs among them."""

import dataclasses
import math
from collections import OrderedDict, deque
from collections.abc import Callable

from .._clock import now
from .._tasks.execution import RELEASE
from .announcer import Announcer
from .leases import GRACE, Lease, Leases
from .link import Link
from .process import Process
from .settings import Settings, StartError, logger

_RESTART_DELAY = 2.0
_RESERVED_PROCESSES_MAX = 8
_SUSPECTS_MAX = 10_000
# A lease that is no older still covers a whole attempt.
_FRESH_LEASE_AGE = 2.0


class Pool:
    def __init__(self, settings: Settings, link: Link, leases: Leases, wake: Callable[[], None]) -> None:
        self.processes: list[Process] = []
        self._settings = settings
        self._link = link
        self._leases = leases
        self._suspects: OrderedDict[str, None] = OrderedDict()
        """The jobs that died with a process. They run alone next, so that one cannot keep taking the others along."""
        self._waiting: deque[Lease] = deque()
        """The suspects that wait for a process of their own."""
        self._announcer = Announcer(link, leases)
        self._wake = wake
        self._checked_at = now()
        self._start_at = 0.0
        self._has_started = False
        self._is_stopping = False

    @property
    def free(self) -> int:
        """Tasks in retired processes count too, so that the worker never runs more than its concurrency."""
        if self._is_stopping:
            return 0
        free, unused = 0, self._settings.processes * self._settings.concurrency - len(self._waiting)
        for process in self.processes:
            free, unused = free + process.free, unused - process.busy
        return min(free, unused)

    @property
    def is_idle(self) -> bool:
        """Whether no task or listener is running or about to."""
        return self._announcer.is_idle and not any(process.busy for process in self.processes)

    def announce_orphans(self, reserved: int) -> None:
        """`reserved` counts the free slots for which a fetch is in flight."""
        while self._announcer.orphans and (self.free > reserved or self._can_announce_while_stopping()):
            max(self.processes, key=lambda process: process.free).announce(self._announcer.orphans.popleft())
        # A slot that waits for the job's next event may be the only one, so it runs this event first.
        for event in list(self._announcer.orphans):
            if waiting := [process for process in self.processes if process.waits_for_event(event["job"]["id"])]:
                self._announcer.orphans.remove(event)
                waiting[0].announce(event)

    def _can_announce_while_stopping(self) -> bool:
        return self._is_stopping and any(process.free for process in self.processes)

    def start(self, leases: list[Lease]) -> None:
        free = {process: process.free for process in self.processes if not self._is_stopping}
        shares: dict[Process, list[Lease]] = {}
        for lease in leases:
            if lease.job["id"] in self._suspects and self._settings.concurrency > 1:
                self._waiting.append(lease)
                continue
            process = max(free, key=free.__getitem__, default=None)
            # A process can end, or the worker stop, during a fetch.
            if process is None or not free[process] or now() >= lease.certain_until:
                self._leases.settle(lease, RELEASE)
                continue
            free[process] -= 1
            shares.setdefault(process, []).append(lease)
        for process, share in shares.items():
            process.start(share)

    def stop(self) -> None:
        self._is_stopping = True
        for process in self.processes:
            process.stop()

    def check(self) -> None:
        # The time of the previous check, because a supervisor that was frozen has unread messages.
        read_until, self._checked_at = self._checked_at, now()
        self._has_started |= any(process.is_ready for process in self.processes)
        for process in [process for process in self.processes if not process.check(read_until)]:
            self.processes.remove(process)
            # They keep their leases, because another worker would run them together again.
            self._waiting += process.survivors
            self._suspects |= dict.fromkeys(slot.lease.job["id"] for slot in process.slots.values() if slot.has_started)
            while len(self._suspects) > _SUSPECTS_MAX:
                self._suspects.popitem(last=False)
            if not process.is_ready:
                if not self._has_started and not self._is_stopping:
                    raise StartError(process.refusal or "a worker process ended before it could run tasks")
                if process.refusal:
                    logger.error("%s", process.refusal)
                self._start_at = now() + _RESTART_DELAY
        serving = sum(not (each.is_reserved or (each.is_retired and each.is_ready)) for each in self.processes)
        # A stopping worker starts a process only for the listeners of an attempt whose own has ended.
        wanted = min(len(self._announcer.orphans), 1) if self._is_stopping else self._settings.processes
        if not wanted:
            self.stop()
        for _ in range(wanted - serving):
            self._add_process(self._settings)
        self._waiting = deque(lease for lease in self._waiting if not self._run_alone(lease))

    def _run_alone(self, lease: Lease) -> bool:
        """Starts or releases a suspect, or returns False if it has to wait."""
        time_left = lease.expires_at - GRACE - now()
        is_fresh = time_left >= lease.timeout - _FRESH_LEASE_AGE
        if self._is_stopping or not lease.is_open or not (is_fresh or time_left >= lease.timeout / 2):
            self._leases.settle(lease, RELEASE)
            return True
        has_room = sum(process.is_reserved for process in self.processes) < _RESERVED_PROCESSES_MAX
        if not has_room or not (process := self._add_process(dataclasses.replace(self._settings, concurrency=1))):
            return False
        if is_fresh:
            self._suspects.pop(lease.job["id"], None)
        process.reserve(lease, math.inf if is_fresh else lease.expires_at - GRACE / 2)
        return True

    def _add_process(self, settings: Settings) -> Process | None:
        if now() < self._start_at:
            return None
        try:
            process = Process(settings, self._leases, self._announcer, self._wake)
        except OSError as error:
            logger.error("cannot start a process: %s", error)
            self._start_at = now() + _RESTART_DELAY
            return None
        self.processes.append(process)
        self._link.spawn(process.connect())
        return process
