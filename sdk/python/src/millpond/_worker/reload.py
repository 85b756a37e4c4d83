"""`--reload`: runs the worker's own command again, and restarts it whenever a Python file changes."""

import importlib.util
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress

from .application import unblock_user_signals, user_signals
from .zombies import reap_zombies

_VARIABLE = "MILLPOND_RELOADER_PID"
_POLL_MILLISECONDS = 200
# Tasks must not inherit it.
_reloader = os.environ.pop(_VARIABLE, None)


def has_reloader() -> bool:
    return _reloader is not None


def has_lost_reloader() -> bool:
    return _reloader not in (None, str(os.getppid()))


def keep_reloader() -> None:
    """Passes the reloader on to the interpreter that replaces this one."""
    if _reloader:
        os.environ[_VARIABLE] = _reloader


def run_reloader(arguments: list[str], directories: list[str]) -> int:
    return _Reloader(arguments).run(set(directories))


class _Reloader:
    def __init__(self, arguments: list[str]) -> None:
        self._arguments = arguments
        self._worker: subprocess.Popen[bytes] | None = None
        self._is_stopping = False

    def run(self, directories: set[str]) -> int:
        import watchfiles

        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            if number != signal.SIGHUP or signal.getsignal(number) is signal.SIG_DFL:
                signal.signal(number, self._on_signal)
        if signal.getsignal(signal.SIGTSTP) is signal.SIG_DFL:
            signal.signal(signal.SIGTSTP, self._suspend)
        for each in user_signals():
            if signal.getsignal(each) is not signal.SIG_IGN:
                signal.signal(each, self._forward)
        watch = watchfiles.watch(
            *directories,
            watch_filter=watchfiles.PythonFilter(),
            rust_timeout=_POLL_MILLISECONDS,
            yield_on_timeout=True,
            ignore_permission_denied=True,
        )
        # The watch starts first, so that no change during the import is missed.
        for turn, changes in enumerate(watch):
            if self._is_stopping:
                break
            reap_zombies([self._worker])
            if changes or not turn:
                self._restart(sorted(path for _, path in changes))
            elif self._worker and self._worker.poll() is not None:
                _say("the worker has exited, and starts again when a Python file changes")
                self._worker = None
        return max(self._worker.wait(), 0) if self._worker else 0

    def _restart(self, changed: list[str]) -> None:
        if self._worker:
            _say(f"{os.path.relpath(changed[0])} has changed, so the worker restarts")
            self._worker.terminate()
            self._worker.wait()
        for path in changed:
            # Python would use the old bytecode after an edit in the same second that keeps the file's size.
            with suppress(OSError):
                os.remove(importlib.util.cache_from_source(path))
        if not self._is_stopping:
            signal.pthread_sigmask(signal.SIG_BLOCK, user_signals())
            # In its own session, it gets a Ctrl-C only once, from here, and a breakpoint can still read the terminal.
            self._worker = subprocess.Popen(
                [sys.executable, *self._arguments],
                env=os.environ | {_VARIABLE: str(os.getpid())},
                start_new_session=True,
            )
            unblock_user_signals()

    def _forward(self, number: int, _: object) -> None:
        if self._worker:
            self._worker.send_signal(number)

    def _suspend(self, number: int, _: object) -> None:
        """Stops the worker and this process until `fg` or `bg`."""
        with _stopped(self._worker.pid) if self._worker and self._worker.poll() is None else nullcontext():
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)
            signal.signal(number, self._suspend)

    def _on_signal(self, *_: object) -> None:
        self._is_stopping = True
        if self._worker:
            self._worker.terminate()


@contextmanager
def _stopped(pid: int) -> Iterator[None]:
    """Stops a process. Another resumes it when its input closes, so that it also resumes if this one is killed."""
    resume = f"import os, signal, sys; sys.stdin.read(); os.kill({pid}, signal.SIGCONT)"
    with subprocess.Popen([sys.executable, "-ISc", resume], stdin=subprocess.PIPE, start_new_session=True):
        # The kernel discards a SIGTSTP to the leader of another session.
        os.kill(pid, signal.SIGSTOP)
        yield


def _say(text: str) -> None:
    print(f"millpond: {text}", file=sys.stderr)
