"""The supervisor's view of one process: its slots, its tasks' timeouts and its end.

A task is stopped in three steps: it is cancelled, it gets an exception, and its process is killed. The exception can
leave locks held, and threads or commands running. So it retires the process, and the job is settled after the exit.
"""

import asyncio
import functools
import itertools
import json
import math
import os
import signal
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import cast

from .._clock import now
from .._context import describe
from .._records import Wire
from .._tasks.execution import RELEASE, Settlement, failure
from .._wire.json import encode
from .announcer import Announcer
from .channel import Lines
from .child import interrupt_signal
from .launch import launch
from .leases import GRACE, Lease, Leases
from .settings import Settings, logger
from .slot import ListenerSlot, Slot

INTERRUPT_WAIT = 2.5
"""The time from `interrupt` to the kill."""

# How long a cancelled task has to end by itself.
_CANCEL_WAIT = 1.0
# How long other tasks may go on in a process whose task has timed out.
_BYSTANDER_WAIT_MAX = 10.0
# How long tasks then have to clean up. A lease's grace covers these three waits.
_CLEAN_UP_WAIT = 5.0
# A process that is blocked for longer loses the jobs that it has not started.
_START_WAIT = 2.0
_EXIT_WAIT = 10.0
_IMPORT_WAIT = 60.0
_LISTENER_WAIT = 60.0
_numbers = itertools.count()


class Process(asyncio.Protocol):
    def __init__(self, settings: Settings, leases: Leases, announcer: Announcer, wake: Callable[[], None]) -> None:
        self.slots: dict[int, Slot] = {}
        self.is_ready = False
        self.is_reserved = False
        self.is_retired = False
        """Whether it takes no more jobs, and exits when it has none."""
        self.refusal: str | None = None
        """Why it cannot run the application."""
        self.survivors: list[Lease] = []
        """The unsettled jobs that shared it when it crashed."""
        self._settings = settings
        self._leases = leases
        self._announcer = announcer
        self._wake = wake
        self._listening: dict[int, ListenerSlot] = {}
        self._lines = Lines()
        self._transport: asyncio.Transport | None = None
        self._tasks_left = settings.max_tasks_per_process or sys.maxsize
        self._is_blocked = False
        self._give_up_at = self._evict_at = self._kill_at = self._exited_at = math.inf
        self._warn_at = now() + _IMPORT_WAIT
        self._was_killed = False
        self._is_closing = False
        self._channel, theirs = socket.socketpair()
        with theirs:
            self._child = launch(settings, theirs)

    async def connect(self) -> None:
        await asyncio.get_running_loop().create_unix_connection(lambda: self, sock=self._channel)

    @property
    def busy(self) -> int:
        return len(self.slots) + len(self._listening)

    @property
    def free(self) -> int:
        if not self.is_ready or self.is_retired or self._is_blocked:
            return 0
        return min(max(self._settings.concurrency - self.busy, 0), self._tasks_left)

    def start(self, leases: list[Lease]) -> None:
        start_by = min(now() + _START_WAIT, *(lease.certain_until for lease in leases))
        jobs = []
        for lease in leases:
            number = next(_numbers)
            self.slots[number] = Slot(lease, start_by)
            lease.on_lost = functools.partial(self._send, "cancel", number)
            jobs.append((number, lease.job))
        self._send("run", start_by, jobs)
        self._tasks_left -= len(leases)
        self.is_retired |= self._tasks_left == 0

    def reserve(self, lease: Lease, give_up_at: float) -> None:
        """Makes a new process run only this job, which returns to its queue if it still runs at `give_up_at`."""
        self.is_reserved = self.is_retired = True
        self.slots[next(_numbers)] = Slot(lease, min(now() + _IMPORT_WAIT, lease.expires_at - GRACE / 2))
        self._give_up_at = give_up_at

    def waits_for_event(self, job_id: str) -> bool:
        slots = self._listening.values()
        return bool(self._transport) and any(slot.job_id == job_id and slot.state == "waiting" for slot in slots)

    def announce(self, event: Wire) -> None:
        """Runs the listeners for another process's attempt, in a slot that is free or waits for them."""
        number = next(_numbers)
        self._listening[number] = ListenerSlot(event["job"]["id"])
        self._deliver(number, event)

    def stop(self) -> None:
        """Retires the process. Its tasks finish, or return their jobs before their next step."""
        self.is_retired = True
        if self.is_ready and self.slots:
            self._send("stop")

    def interrupt(self, cause: str, wait: float = INTERRUPT_WAIT) -> None:
        """Ends all tasks, and returns their jobs without using an attempt."""
        self._kill_at = min(self._kill_at, now() + wait)
        for number, slot in self.slots.items():
            if not slot.verdict:
                self._cancel(number, RELEASE, cause)

    def kill(self) -> None:
        self.is_retired = True
        self._was_killed |= self._child.poll() is None
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self._child.pid, signal.SIGKILL)

    def check(self, read_until: float) -> bool:
        """Enforces deadlines, given that the messages sent before `read_until` have been read. Returns whether it lives."""
        if (status := self._child.poll()) is not None:
            self.is_retired, self._exited_at = True, min(self._exited_at, now())
            # Its last messages are read first.
            if read_until <= self._exited_at:
                return True
            self._on_exit(status)
            return False
        if not self.is_ready and read_until >= self._warn_at:
            logger.warning("process %d is still importing the application or running its lifespan", self._child.pid)
            self._warn_at += _IMPORT_WAIT
        for number, slot in self.slots.items():
            self._check_slot(number, slot, read_until)
        for number in [number for number, each in self._listening.items() if read_until >= each.deadline]:
            logger.error("a listener has run for %g s, so process %d is replaced", _LISTENER_WAIT, self._child.pid)
            self.is_retired = True
            # The job's next event would wait behind that listener, so another process gets it.
            job_id = self._listening[number].job_id
            for own in [own for own, each in self._listening.items() if each.job_id == job_id]:
                if own == number or self._listening[own].state == "waiting":
                    self._end_listening(own)
        self._check_end(read_until)
        return True

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport, self.is_retired = None, True
        self._kill_at = min(self._kill_at, now() + _EXIT_WAIT)

    def data_received(self, data: bytes) -> None:
        for line in self._lines.feed(data):
            match json.loads(line):
                case ["ended", number, has_listeners, *settlement]:
                    (slot := self.slots[number]).end(Settlement(*settlement))
                    if not slot.was_raised:
                        self._settle(number, self.slots.pop(number), has_listeners, len(line))
                case ["starting", number, retries_timeout]:
                    slot = self.slots[number]
                    slot.started_at, slot.retries_timeout, self._is_blocked = now(), retries_timeout, False
                case ["announced", number]:
                    self._end_listening(number)
                case ["ready"]:
                    self._on_ready()
                case ["refused", reason]:
                    self.refusal = reason
                case ["retire"]:
                    self.is_retired = True
                case ["stack", number, stack] if number in self.slots:
                    self.slots[number].stack = stack
                case [kind, number, value] if number in self.slots:
                    self._leases.report(self.slots[number].lease, kind, value)
        self._wake()

    def _on_ready(self) -> None:
        self.is_ready = True
        reserved, self.slots = self.slots, {}
        for slot in reserved.values():
            if slot.lease.is_open and not slot.verdict:
                self.start([slot.lease])
            else:
                self._leases.settle(slot.lease, RELEASE)

    def _check_slot(self, number: int, slot: Slot, read_until: float) -> None:
        lease = slot.lease
        if slot.started_at is None:
            if read_until > slot.start_by:
                if not self._is_blocked:
                    logger.warning("process %d is blocked, so the jobs that it has not started return", self._child.pid)
                self._is_blocked = True
                self._leases.settle(lease, RELEASE)
            # No task's timeout ends a process that is blocked outside any task.
            if read_until > slot.start_by + _EXIT_WAIT and not any(other.has_started for other in self.slots.values()):
                self._kill_at = read_until
        elif read_until >= slot.started_at + lease.timeout and not slot.verdict:
            message = f"the task did not finish within its expire_in of {lease.timeout:g} s"
            logger.warning("%s: %s", describe(lease.job), message)
            self._cancel(number, failure("TaskTimeout", message, terminal=not slot.retries_timeout), message)
        elif read_until >= slot.raise_at and not slot.was_raised:
            slot.was_raised = self.is_retired = True
            self._evict_at = min(self._evict_at, now() + min(self._settings.shutdown_timeout, _BYSTANDER_WAIT_MAX))
            if self._settings.concurrency == 1:
                self._child.send_signal(interrupt_signal())
            else:
                self._send("raise", number)

    def _cancel(self, number: int, verdict: Settlement, cause: str) -> None:
        slot = self.slots[number]
        slot.verdict, slot.cause, slot.raise_at = verdict, cause, now() + _CANCEL_WAIT
        self._send("cancel", number, cause)

    def _check_end(self, read_until: float) -> None:
        slots = self.slots.values()
        started = [slot for slot in slots if slot.has_started]
        if read_until >= self._evict_at or (started and all(slot.was_raised for slot in started)):
            self.interrupt("another task in its process timed out", _CLEAN_UP_WAIT)
        if read_until >= self._give_up_at:
            self.interrupt("its lease ran out after a crash of its first process", _CLEAN_UP_WAIT)
        is_idle = not self._listening and all(slot.has_ended for slot in slots)
        if self.is_retired and is_idle and not self._is_closing and self._transport:
            self._is_closing = True
            self._kill_at = min(self._kill_at, read_until + (_EXIT_WAIT if self.is_ready or self.refusal else 0))
            self._transport.close()
        if read_until >= self._kill_at:
            self.kill()

    def _on_exit(self, status: int) -> None:
        how = (
            f"exited with code {status}"
            if status >= 0
            else f"was killed by signal {-status} ({signal.strsignal(-status)})"
        )
        running = [slot for slot in self.slots.values() if slot.has_started and not slot.has_ended]
        has_crashed = not self._was_killed and not (self._is_closing and status == 0)
        if has_crashed or any(slot.verdict is not RELEASE for slot in running):
            jobs = ", ".join(describe(slot.lease.job) for slot in running)
            logger.error("process %d %s while it ran %s", self._child.pid, how, jobs or "no job")
        if self.slots:
            # The commands that its tasks started must not overlap with the retries.
            self.kill()
        for number in list(self._listening):
            self._end_listening(number)
        for number, slot in self.slots.items():
            if has_crashed and slot.has_started and not slot.verdict and slot.lease.is_open:
                if len(running) > 1:
                    slot.lease.on_lost = None
                    # Its `step_count` is from the fetch, and misses the steps that it has stored since.
                    slot.lease.job["has_run_under_lease"] = True
                    self.survivors.append(slot.lease)
                    continue
                slot.verdict = failure("ProcessDied", f"the process that ran the task {how}")
            self._settle(number, slot)
        assert self._child.stdin
        self._child.stdin.close()
        if self._transport:
            self._transport.abort()

    def _settle(self, number: int, slot: Slot, has_listeners: bool = False, size: int = 0) -> None:
        lease, settlement = slot.lease, slot.settlement
        lease.duration = now() - slot.started_at if slot.started_at else 0
        if settlement is RELEASE and slot.has_started and lease.is_open:
            logger.warning("%s returns to its queue: %s", describe(lease.job), slot.cause or "its process was killed")
        # Only a process that proposed the settlement, and goes on, can tell that there are no listeners.
        may_have_listeners = has_listeners or (settlement is not RELEASE and (slot.cause or not slot.has_ended))
        if has_listeners:
            self._listening[number] = ListenerSlot(lease.job["id"])
        if may_have_listeners and lease.is_open:
            self._announcer.follow(lease, functools.partial(self._deliver, number), is_reported=slot.has_failed)
        elif has_listeners:
            self._deliver(number, None)
        self._leases.settle(lease, settlement, size)

    def _deliver(self, number: int, event: Wire | None) -> bool:
        if number not in self._listening or not self._transport:
            return False
        self._listening[number].begin(now() + _LISTENER_WAIT, has_event=event is not None)
        self._send("event", number, event)
        return True

    def _end_listening(self, number: int) -> None:
        slot = self._listening.pop(number, None)
        if slot and slot.state == "running":
            self._announcer.finish(slot.job_id)

    def _send(self, *message: object) -> None:
        if self._transport and not self._transport.is_closing():
            frame = encode(message)
            self._transport.write(len(frame).to_bytes(4) + frame)
