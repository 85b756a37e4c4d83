"""The slots of a web process, which cannot be replaced.

An exception in a thread could leave the web server's locks held, so none is raised. The job of a task that ignores its
cancellation is settled, and the task lingers: it keeps its slot, its job and its key until it returns, also in later runs.
"""

import asyncio
from collections.abc import Callable
from typing import Any, NamedTuple
from weakref import WeakSet

from .._attempt.state import AttemptState
from .._clock import now
from .._context import describe
from .._records import task_name
from .._tasks.execution import RELEASE, Settlement
from .._tasks.registry import Registry
from .._worker.announcer import Announcer
from .._worker.lease import Lease
from .._worker.leases import Leases
from .._worker.link import Link
from .._worker.pool import Slots
from .._worker.process import LISTENER_WAIT, Host
from .._worker.settings import Settings, logger
from .._worker.slot import Slot
from .._worker.watcher import Source
from .tasks import TaskThreads
from .time_limit import TimeLimit

_EXCLUSIVE_POLICIES = ("singleton", "stately", "exclusive", "key_strict_fifo")
_POSTPONEMENT = Settlement("release", {"delay": "5s"})
_BACKGROUND_WAIT = 2.0
_BACKGROUND_INTERVAL = 0.005
_REMEDY = "split it into steps that fit, or raise the limits"


class _Lingering(NamedTuple):
    call: int
    """The jobs in one call of a batch handler share it."""
    since: float


class OwnHost(Host):
    def __init__(
        self,
        threads: TaskThreads,
        concurrency: int,
        leases: Leases,
        announcer: Announcer,
        wake: Callable[[], None],
        limit: TimeLimit,
    ) -> None:
        super().__init__(concurrency, leases, announcer, wake)
        self.refusal = "the threads that run tasks have ended: see the application's log"
        """Why it has ended, once it has."""
        self.ended = asyncio.Event()
        self._threads = threads
        self._lingering: dict[int, _Lingering] = {}
        """The tasks and listeners that no run waits for any more."""
        self._stopping: dict[int, AttemptState] = {}
        """The tasks that were running when the run stopped. Their threads forget them as they end."""
        self._cut_while_storing: WeakSet[Lease] = WeakSet()
        """Smaller steps would not have helped these jobs."""
        self._limit = limit

    async def connect(self) -> None:
        await self._connect(self._threads.channel, self._threads.side_channel)

    @property
    def free(self) -> int:
        calls = {each.call for each in self._lingering.values()}.difference(self._batch_calls.values())
        return max(super().free - len(calls), 0)

    def is_held(self, queue: str, concurrency: float) -> bool:
        """Returns whether lingering tasks alone leave no room for a queue that has this many slots."""
        calls = {each.call for each in self._lingering.values()}
        own = sum(lease.queue == queue for lease in self._leases.outlasted.values())
        return self._is_blocked or len(calls) >= self._concurrency or own >= concurrency

    def lingers(self, since: float = 0) -> bool:
        """Returns whether a task or listener still runs that began to linger after this time."""
        return any(each.since >= since for each in self._lingering.values())

    def join(self, leases: Leases, announcer: Announcer, wake: Callable[[], None], limit: TimeLimit) -> None:
        """Serves the next run."""
        for number, lease in self._leases.outlasted.items():
            leases.note_outlasting_task(number, lease)
        self._leases = leases
        self._announcer = announcer
        self._wake = wake
        self._limit = limit

    def stop(self) -> None:
        self._stopping = {
            number: attempts[0] for number in self.slots if (attempts := self._threads.attempts_of(number))
        }
        super().stop()

    @property
    def _timeout_message(self) -> str:
        return f"the task was cut off after {self._limit.description}; {_REMEDY}"

    def interrupt(self, cause: str) -> None:
        """First times out the tasks that no call has enough time for, which would otherwise restart without end."""
        for number, slot in self.slots.items():
            attempts = self._threads.attempts_of(number)
            if not (attempts and slot.lease.is_open and not slot.verdict):
                continue
            self._stopping.pop(number, None)
            if attempts[0].step_clock.is_storing:
                self._cut_while_storing.add(slot.lease)
            elif slot.has_started and self._limit.can_never_fit(attempts[0]):
                for attempt in attempts:
                    attempt.set_deadline(now())
                self._time_out(number, self._timeout_message)
        super().interrupt(cause)

    def check(self, read_until: float) -> None:
        for number, slot in [*self.slots.items()]:
            if number in self.slots:
                self._check_slot(number, slot, read_until)
        for number in [number for number, each in self._listening.items() if read_until >= each.deadline]:
            logger.error("a listener has run for %g s, and keeps its slot until it returns", LISTENER_WAIT)
            self._leave_listener(number)

    def leave_tasks(self) -> None:
        """Lets all that still runs linger, because the run is over."""
        self.interrupt("the worker has stopped")
        for number in [*self.slots]:
            self._settle_before_end(number)
        for number, slot in [*self._listening.items()]:
            if slot.state == "waiting":
                self._deliver(number, None)
            self._leave_listener(number)

    async def wait_for_background(self) -> None:
        """Waits for each coroutine only once, because one can be meant to last, as in a connection pool."""
        deadline = now() + _BACKGROUND_WAIT
        while self._threads.background and now() < deadline:
            await asyncio.sleep(_BACKGROUND_INTERVAL)
        if count := len(self._threads.background):
            logger.warning("tasks have left coroutines running (%d), which the host can freeze: await them", count)
            self._threads.background.clear()

    def close(self) -> None:
        """Ends the lifespans and the threads."""
        if self._transport:
            self._transport.write_eof()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._close_side()
        self.ended.set()
        self._wake()

    def _handle(self, message: list[Any], size: int) -> None:
        match message:
            case ["refused", reason]:
                self.refusal = reason
            case ["finished"]:
                self._close_side()
            case _:
                super()._handle(message, size)

    def _close_side(self) -> None:
        if self._side:
            self._side.close()

    def _return_unstarted(self, number: int, slot: Slot, read_until: float) -> None:
        if not self._is_blocked:
            logger.warning("a task blocks the event loop, so the jobs that have not started return")
        self._is_blocked = True
        self._settle_before_end(number)

    def _stop_call(self, numbers: list[int]) -> None:
        job = describe(self.slots[numbers[0]].lease.job)
        logger.warning("%s cannot be stopped in a web process, and keeps its slot until it returns", job)
        for number in numbers:
            self._settle_before_end(number)

    def _settle(self, number: int, slot: Slot, has_listeners: bool = False, size: int = 0) -> None:
        """Turns the release before a step into a timeout, if no call would reach that step in time."""
        attempt = self._stopping.pop(number, None)
        is_declined = attempt and attempt.has_declined_step and slot.verdict == RELEASE and slot.lease.is_open
        if attempt and is_declined and self._limit.can_never_fit(attempt):
            logger.warning("%s: %s", describe(slot.lease.job), self._timeout_message)
            slot.note_timeout(self._timeout_message)
        super()._settle(number, slot, has_listeners, size)

    def _warn_of_release(self, slot: Slot) -> None:
        if not self._limit.has_stopped_run or slot.lease in self._cut_while_storing:
            return super()._warn_of_release(slot)
        job = slot.lease.job
        name = task_name(job)
        warning = (
            f"task {name[:200] if name and name.isprintable() else job['queue']} was cut off after {self._limit.description}, "
            f"so its work since the last stored step is lost and will be repeated; {_REMEDY}"
        )
        logger.warning("%s: %s", describe(job), warning)
        self._leases.report(slot.lease, "warning", warning)

    def _settle_before_end(self, number: int) -> None:
        self._lingering[number] = _Lingering(self._batch_calls.get(number, number), now())
        super()._settle_before_end(number)

    def _note_task_end(self, number: int) -> None:
        self._lingering.pop(number, None)
        super()._note_task_end(number)

    def _leave_listener(self, number: int) -> None:
        self._end_listening(number)
        self._lingering[number] = _Lingering(number, now())

    def _end_listening(self, number: int) -> None:
        self._lingering.pop(number, None)
        super()._end_listening(number)


class OwnLeases(Leases):
    def count_running(self, queue: str) -> int:
        return super().count_running(queue) + sum(lease.queue == queue for lease in self.outlasted.values())


class OwnSlots(Slots[OwnHost]):
    """The slots as one run sees them."""

    def __init__(self, link: Link, leases: Leases, wake: Callable[[], None], limit: TimeLimit) -> None:
        super().__init__(link, leases)
        self._limit = limit
        self._wake = wake
        self._checked_at = now()
        self._exclusive_queues: set[str] = set()

    @property
    def host(self) -> OwnHost:
        return self.processes[0]

    @property
    def free(self) -> int:
        return 0 if self._is_stopping else self.host.free

    @property
    def has_finished(self) -> bool:
        return self.is_idle

    async def open(self, registry: Registry, settings: Settings, host: OwnHost | None) -> OwnHost:
        """Takes the previous run's host, and starts the threads unless that still has them."""
        if host and not host.ended.is_set():
            host.join(self._leases, self._announcer, self._wake, self._limit)
        else:
            threads = TaskThreads(registry, settings)
            host = OwnHost(threads, settings.concurrency, self._leases, self._announcer, self._wake, self._limit)
            await host.connect()
        self.processes.append(host)
        return host

    def note_policies(self, sources: list[Source]) -> None:
        self._exclusive_queues = {source.name for source in sources if source.policy in _EXCLUSIVE_POLICIES}

    def check(self) -> None:
        # Deadlines are compared with the previous check's time, because a thawed process has unread messages.
        read_until = self._checked_at
        self._checked_at = now()
        self.host.check(read_until)

    def announce_orphans(self, reserved: int) -> None:
        """Waits for no slot, because the job's own task may hold the only one."""
        while self._announcer.orphans:
            self.host.announce(self._announcer.orphans.popleft())

    def start(self, leases: list[Lease], batch_size: int) -> None:
        taken = {self._claim_of(lease) for lease in self._leases.outlasted.values()}
        for lease in leases:
            if self._claim_of(lease) in taken:
                self._leases.settle(lease, _POSTPONEMENT)
        self._divide([lease for lease in leases if self._claim_of(lease) not in taken], batch_size, self.processes)

    def _claim_of(self, lease: Lease) -> tuple[str, str]:
        """Returns what two tasks must not hold at once: the key if the queue's policy says so, or else the job."""
        is_exclusive = lease.queue in self._exclusive_queues
        return lease.queue, lease.job.get("singleton_key", "") if is_exclusive else lease.job["id"]
