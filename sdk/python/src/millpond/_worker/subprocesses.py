"""Kills the commands of one task, in a process that goes on. Only Linux records which thread has started a process."""

import os
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path

from .._clock import now

_START_TIME_FIELD = 19


def kill_subprocesses(native_thread_id: int, since: float, until: float) -> None:
    """Kills those that the thread has started between these monotonic times, with their descendants."""
    if sys.platform == "linux":
        offset = time.clock_gettime(time.CLOCK_BOOTTIME) - now()
        first_tick, last_tick = (int((moment + offset) * os.sysconf("SC_CLK_TCK")) for moment in (since, until))
        for child in _children(Path(f"/proc/self/task/{native_thread_id}")):
            with suppress(OSError):
                fields = Path(f"/proc/{child}/stat").read_bytes().rpartition(b")")[2].split()
                if first_tick <= int(fields[_START_TIME_FIELD]) <= last_tick:
                    _kill_tree(child)


def _kill_tree(process: int) -> None:
    with suppress(OSError):
        # A shell would otherwise go on with its next command.
        os.kill(process, signal.SIGSTOP)
        for thread in Path(f"/proc/{process}/task").iterdir():
            for child in _children(thread):
                _kill_tree(child)
        os.kill(process, signal.SIGKILL)


def _children(thread: Path) -> list[int]:
    try:
        return list(map(int, (thread / "children").read_text().split()))
    except OSError:
        return []
