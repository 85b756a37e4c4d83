"""Keeps the configured number of processes running, and divides jobs among them."""

from collections.abc import Callable

from .._clock import now
from .leases import Lease, Leases
from .process import RELEASE, Process
from .settings import Settings, StartError, logger

_RESTART_DELAY = 2.0


class Pool:
    def __init__(self, settings: Settings, leases: Leases, wake: Callable[[], None]) -> None:
        self.processes: list[Process] = []
        self._settings = settings
        self._leases = leases
        self._wake = wake
        self._checked_at = now()
        self._start_at = 0.0
        self._has_started = False
        self._is_stopping = False

    @property
    def free(self) -> int:
        """Tasks in retired processes count too, so that the worker never runs more than its concurrency."""
        running = sum(len(process.slots) for process in self.processes)
        total = self._settings.processes * self._settings.concurrency
        return min(sum(process.free for process in self.processes), total - running)

    def start(self, leases: list[Lease]) -> None:
        free = {process: process.free for process in self.processes}
        shares: dict[Process, list[Lease]] = {}
        for lease in leases:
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
            process.is_retired = True

    async def check(self) -> None:
        # The time of the previous check, because a supervisor that was frozen has unread messages.
        read_until, self._checked_at = self._checked_at, now()
        self._has_started |= any(process.is_ready for process in self.processes)
        for process in [process for process in self.processes if not process.check(read_until)]:
            self.processes.remove(process)
            if not process.is_ready and not self._is_stopping:
                if not self._has_started:
                    raise StartError("a worker process ended before it could run tasks")
                self._start_at = now() + _RESTART_DELAY
        while not self._is_stopping and now() >= self._start_at and self._count() < self._settings.processes:
            try:
                self.processes.append(process := Process(self._settings, self._leases, self._wake))
            except OSError as error:
                logger.error("cannot start a process: %s", error)
                self._start_at = now() + _RESTART_DELAY
            else:
                await process.connect()

    def _count(self) -> int:
        return sum(not (process.is_retired and process.is_ready) for process in self.processes)
