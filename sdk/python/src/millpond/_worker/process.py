"""The supervisor's view of one process: its slots, its tasks' timeouts and its end."""

import asyncio
import dataclasses
import functools
import itertools
import json
import math
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import cast

from .._clock import now
from .._execution import RELEASE, Settlement, describe, failure
from .._json import encode
from .leases import Lease, Leases
from .lines import Lines
from .settings import Settings, logger

CANCEL_WAIT = 1.0
"""How long a cancelled task has to end by itself."""

# A process that is blocked for longer loses the jobs that it has not started.
_START_WAIT = 2.0
# How long other tasks delay the kill of a process whose task has timed out. The lease's grace covers it.
_KILL_WAIT_MAX = 10.0
_EXIT_WAIT = 10.0
_IMPORT_WAIT = 60.0
# A new interpreter, because a fork would share the application's connections and lose its threads.
_PROGRAM = (
    "import json, sys; sys.path[:] = json.loads(sys.argv[2])['import_path']; "
    "from millpond._worker.child import main; main()"
)
_numbers = itertools.count()


@dataclasses.dataclass(slots=True)
class _Slot:
    lease: Lease
    start_by: float
    deadline: float = math.inf
    has_started: bool = False
    verdict: Settlement | None = None
    """The settlement of an interrupted task, which is sent once the task has ended."""


class Process(asyncio.Protocol):
    def __init__(self, settings: Settings, leases: Leases, wake: Callable[[], None]) -> None:
        self.slots: dict[int, _Slot] = {}
        self.is_ready = False
        self.is_reserved = False
        self.is_retired = False
        """Whether it takes no more jobs, and exits when it has none."""
        self._settings = settings
        self._leases = leases
        self._wake = wake
        self._lines = Lines()
        self._transport: asyncio.Transport | None = None
        self._tasks_left = settings.max_tasks_per_process or sys.maxsize
        self._is_blocked = False
        self._kill_at = math.inf
        self._warn_at = now() + _IMPORT_WAIT
        self._was_killed = False
        self._is_closing = False
        self._channel, theirs = socket.socketpair()
        with theirs:
            arguments = [str(theirs.fileno()), json.dumps(dataclasses.asdict(settings))]
            # In its own session, it does not get the terminal's Ctrl-C, and a kill includes the commands that it runs.
            self._child = subprocess.Popen(
                [sys.executable, "-P", "-c", _PROGRAM, *arguments],
                cwd=settings.directory,
                stdin=subprocess.PIPE,
                pass_fds=[theirs.fileno()],
                start_new_session=True,
            )

    async def connect(self) -> None:
        await asyncio.get_running_loop().create_unix_connection(lambda: self, sock=self._channel)

    @property
    def free(self) -> int:
        if not self.is_ready or self.is_retired or self._is_blocked:
            return 0
        return min(self._settings.concurrency - len(self.slots), self._tasks_left)

    def start(self, leases: list[Lease]) -> None:
        start_by = min(now() + _START_WAIT, *(lease.certain_until for lease in leases))
        jobs = []
        for lease in leases:
            number = next(_numbers)
            self.slots[number] = _Slot(lease, start_by)
            lease.on_lost = functools.partial(self._send, "cancel", number)
            jobs.append((number, lease.job))
        self._send("run", start_by, jobs)
        self._tasks_left -= len(leases)
        self.is_retired |= self._tasks_left == 0

    def reserve(self, lease: Lease) -> None:
        """Makes a new process run only this job."""
        self.is_reserved = self.is_retired = True
        self.slots[next(_numbers)] = _Slot(lease, now() + _IMPORT_WAIT)

    def interrupt(self) -> None:
        """Ends all tasks, and returns their jobs without using an attempt."""
        self._kill_at = min(self._kill_at, now() + CANCEL_WAIT)
        for number, slot in self.slots.items():
            slot.verdict = slot.verdict or RELEASE
            self._send("cancel", number, "the worker is stopping")

    def kill(self) -> None:
        self.is_retired = True
        self._was_killed |= self._child.poll() is None
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self._child.pid, signal.SIGKILL)

    def check(self, read_until: float) -> bool:
        """Enforces deadlines, given that the messages sent before `read_until` have been read. Returns whether it lives."""
        # An exit is handled one check late, so that the last messages are read first.
        if self._child.returncode is not None:
            self._on_exit(self._child.returncode)
            return False
        if self._child.poll() is not None:
            self.is_retired = True
            return True
        if not self.is_ready and read_until >= self._warn_at:
            logger.warning("process %d is still importing the application or running its lifespan", self._child.pid)
            self._warn_at += _IMPORT_WAIT
        stuck = sum(self._check_slot(number, slot, read_until) for number, slot in self.slots.items())
        if stuck:
            self.is_retired = True
            others = sum(slot.has_started for slot in self.slots.values()) - stuck
            wait = min(self._settings.shutdown_timeout, _KILL_WAIT_MAX) if others else 0
            self._kill_at = min(self._kill_at, read_until + wait)
        if self.is_retired and not self.slots and not self._is_closing and self._transport:
            self._is_closing = True
            self._kill_at = min(self._kill_at, read_until + (_EXIT_WAIT if self.is_ready else 0))
            self._transport.close()
        if read_until >= self._kill_at:
            self.kill()
        return True

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport, self.is_retired = None, True
        self._kill_at = min(self._kill_at, now() + _EXIT_WAIT)

    def data_received(self, data: bytes) -> None:
        for line in self._lines.feed(data):
            match json.loads(line):
                case ["ended", number, verb, fields, hold_queue]:
                    slot = self.slots.pop(number)
                    # A task that finishes its work despite a shutdown need not run again.
                    verdict = None if slot.verdict is RELEASE and verb == "complete" else slot.verdict
                    self._settle(slot, verdict or Settlement(verb, fields, hold_queue), len(line))
                case ["starting", number]:
                    slot = self.slots[number]
                    slot.has_started, slot.deadline, self._is_blocked = True, now() + slot.lease.timeout, False
                case ["ready"]:
                    self.is_ready = True
                    reserved, self.slots = self.slots, {}
                    if leases := [slot.lease for slot in reserved.values() if slot.lease.is_open]:
                        self.start(leases)
                case [kind, number, value] if number in self.slots:
                    self._leases.report(self.slots[number].lease, kind, value)
        self._wake()

    def _check_slot(self, number: int, slot: _Slot, read_until: float) -> bool:
        """Returns whether the slot can be freed only by killing the process."""
        lease = slot.lease
        if not slot.has_started:
            if read_until > slot.start_by:
                if not self._is_blocked:
                    logger.warning("process %d is blocked, so the jobs that it has not started return", self._child.pid)
                self._is_blocked = True
                self._leases.settle(lease, RELEASE)
            # No task's timeout ends a process that is blocked outside any task.
            if read_until > slot.start_by + _EXIT_WAIT and not any(other.has_started for other in self.slots.values()):
                self._kill_at = read_until
            return False
        if read_until >= slot.deadline and not slot.verdict:
            message = f"the task did not finish within its expire_in of {lease.timeout:g} s"
            logger.error("%s: %s", describe(lease.job), message)
            slot.verdict, slot.deadline = failure("TaskTimeout", message), now()
            self._send("cancel", number, message)
        return read_until >= slot.deadline + CANCEL_WAIT

    def _on_exit(self, status: int) -> None:
        how = (
            f"exited with code {status}"
            if status >= 0
            else f"was killed by signal {-status} ({signal.strsignal(-status)})"
        )
        if not self._was_killed and not (self._is_closing and status == 0):
            jobs = ", ".join(describe(slot.lease.job) for slot in self.slots.values() if slot.has_started)
            logger.error("process %d %s while it ran %s", self._child.pid, how, jobs or "no job")
        if self.slots:
            # The commands that its tasks started must not overlap with the retries.
            self.kill()
        crashed = failure("ProcessDied", f"the process that ran the task {how}")
        for slot in self.slots.values():
            self._settle(slot, slot.verdict or (crashed if slot.has_started and not self._was_killed else RELEASE))
        assert self._child.stdin
        self._child.stdin.close()
        if self._transport:
            self._transport.abort()

    def _settle(self, slot: _Slot, settlement: Settlement, size: int = 0) -> None:
        if settlement is RELEASE and slot.has_started and slot.lease.is_open:
            cause = "the shutdown" if slot.verdict else "the timeout of another task in its process"
            logger.warning("%s was interrupted by %s, and returns to its queue", describe(slot.lease.job), cause)
        self._leases.settle(slot.lease, settlement, size)

    def _send(self, *message: object) -> None:
        if self._transport and not self._transport.is_closing():
            frame = encode(message)
            self._transport.write(len(frame).to_bytes(4) + frame)
