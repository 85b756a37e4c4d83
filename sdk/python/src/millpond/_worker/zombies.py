"""Reaps the processes that Linux leaves to a container's first process when their parents exit."""

import os
import subprocess
import sys
from collections.abc import Iterable
from contextlib import suppress


def reap_zombies(children: Iterable[subprocess.Popen[bytes] | None]) -> None:
    """Takes the caller's own children, which keep their exit status."""
    if sys.platform != "linux" or os.getpid() != 1:
        return
    own = {child.pid: child for child in children if child and child.returncode is None}
    with suppress(ChildProcessError):
        while ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            if ended.si_pid not in own:
                os.waitpid(ended.si_pid, 0)
            elif own.pop(ended.si_pid).poll() is None:
                # Another thread is waiting for it.
                return
