"""The password file of an attached server, which reads it for each connection.

Every process that uses the server rewrites it, in either SDK. A thread calls `database_password`, so that a slow
function blocks no event loop, and every call keeps its deadline.
"""

import logging
import os
import queue
import re
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from .._errors import MillpondError
from .host import attach_failed, check_host

logger = logging.getLogger("millpond")

# After a rotation, the server must have the new password before the 30 s of a call's retries end.
_REFRESH_INTERVAL = 12.0
_RETRY_INTERVAL = 5.0
_CALL_TIMEOUT = 30.0
# How soon the file is restored after another process has deleted it.
_CHECK_INTERVAL = 1.0
# A token also ages while the host sleeps. Held in a tuple, where freezegun does not replace it.
_WALL_CLOCK = (time.time,)
# Any host, port, database and user.
_PREFIX = "*:*:*:*:"


class _Refresher:
    """The state of one thread."""

    def __init__(self) -> None:
        self.writing = threading.Lock()
        self.stopped = threading.Event()
        self.tried = threading.Event()
        self.failure: str | None = None
        self.unshared_version: tuple[int, int] | None = None
        """The file's version, if this thread has created it and no other has written it."""
        self._calls: list[threading.Thread] = []
        """The calls that hang, and then the latest."""

    @property
    def interval(self) -> float:
        """The time between two tries. A call that hangs keeps its thread, so such calls are repeated ever more slowly."""
        if not self.failure:
            return _REFRESH_INTERVAL
        is_hanging = self._calls and self._calls[-1].is_alive()
        return _RETRY_INTERVAL * (len(self._calls) if is_hanging else 1)

    def start_call(self, call: Callable[[], None]) -> None:
        thread = threading.Thread(target=call, name="millpond-password-call", daemon=True)
        thread.start()
        self._calls = [*(each for each in self._calls if each.is_alive()), thread]

    def stop(self) -> None:
        """Waits for a write, but not for the function."""
        with self.writing:
            self.stopped.set()

    def note_write(self, replaced: tuple[int, int] | None, written: tuple[int, int] | None) -> None:
        self.unshared_version = written if replaced in (None, self.unshared_version) else None

    def note_try(self, failure: str | None) -> None:
        if failure and failure != self.failure:
            logger.warning("%s; the attached server keeps its last password", failure)
        self.failure = failure
        self.tried.set()


class PasswordFile:
    def __init__(self, path: Path, function: Callable[[], str] | None) -> None:
        """A worker's supervisor has no function, because only its processes import the application."""
        self.path = path
        self._function = function
        self._refreshers: dict[int, _Refresher] = {}
        """By process ID, because a fork has the state but not the thread."""

    def __reduce__(self) -> tuple[Any, ...]:
        return PasswordFile, (self.path, self._function)

    def without_function(self) -> "PasswordFile":
        return PasswordFile(self.path, None)

    def keep_fresh(self) -> None:
        if os.getpid() not in self._refreshers:
            refresher = _Refresher()
            if self._refreshers.setdefault(os.getpid(), refresher) is refresher and self._function:
                threading.Thread(target=self._run, args=[refresher], name="millpond-password", daemon=True).start()

    def keep_fresh_until_exit(self) -> str | None:
        """Goes on after `close`. Waits for the first write, and returns why it has failed, if it has."""
        copy = PasswordFile(self.path, self._function)
        copy.keep_fresh()
        refresher = copy._refreshers[os.getpid()]
        refresher.tried.wait()
        return refresher.failure

    def obstacle(self, *, has_responded: bool) -> MillpondError | None:
        """Returns why a server cannot start yet. A file that a killed process has left can hold an expired token."""
        refresher = self._refreshers.get(os.getpid())
        is_tried = not self._function or (refresher and refresher.tried.is_set())
        if is_tried and has_responded and self._stored() is not None:
            return None
        if refresher and refresher.failure:
            return attach_failed(refresher.failure, retryable=has_responded)
        if is_tried and self._stored() is not None:
            return None
        message = "the attached server is waiting for database_password to return"
        return MillpondError("unreachable", message, retryable=True)

    def password(self) -> str:
        """Returns the password for a connection of the SDK's own."""
        if not self._function:
            return self._stored() or ""
        try:
            password: object = self._function()
        except Exception as error:
            raise ValueError(f"database_password raised {type(error).__name__}: {error}") from error
        if not isinstance(password, str):
            raise ValueError(f"database_password returned {type(password).__name__}, expected str")  # noqa: TRY004
        if not re.fullmatch(r"[^\r\n\0\ud800-\udfff]+", password):
            raise ValueError("database_password returned an empty or invalid string, expected one line of text")
        return password

    def close(self, has_server: Callable[[], bool]) -> None:
        """Deletes the file, unless another process uses it and a server still runs."""
        refresher = self._refreshers.pop(os.getpid(), None)
        if refresher:
            refresher.stop()
            if self._version() == refresher.unshared_version or not has_server():
                with suppress(OSError):
                    self.path.unlink()

    def _run(self, refresher: _Refresher) -> None:
        while not refresher.stopped.is_set():
            tried_at = _WALL_CLOCK[0]()
            refresher.note_try(self._refresh(refresher))
            while not refresher.stopped.wait(_CHECK_INTERVAL):
                is_due = abs(_WALL_CLOCK[0]() - tried_at) >= refresher.interval
                if is_due or (not refresher.failure and self._stored() is None):
                    break

    def _refresh(self, refresher: _Refresher) -> str | None:
        """Returns why it has failed, if it has."""
        try:
            password = self._password_in_time(refresher)
            with refresher.writing:
                if not refresher.stopped.is_set():
                    replaced = self._version()
                    self._write(password)
                    refresher.note_write(replaced, self._version())
        except (ValueError, MillpondError) as error:
            return str(error)
        except OSError as error:
            return f"cannot write the file for database_password: {error}"
        return None

    def _password_in_time(self, refresher: _Refresher) -> str:
        """Uses a further thread, because a call that hangs must not end the refreshes."""
        outcomes: queue.SimpleQueue[str | ValueError] = queue.SimpleQueue()

        def call() -> None:
            try:
                outcomes.put(self.password())
            except ValueError as error:
                outcomes.put(error)

        try:
            refresher.start_call(call)
            outcome = outcomes.get(timeout=_CALL_TIMEOUT)
        except RuntimeError as error:
            raise ValueError(f"cannot call database_password: {error}") from error
        except queue.Empty:
            raise ValueError(f"database_password took over {_CALL_TIMEOUT:g} s") from None
        if isinstance(outcome, ValueError):
            raise outcome
        return outcome

    def _write(self, password: str) -> None:
        check_host(self.path.with_suffix(".sock"))
        descriptor, temporary = tempfile.mkstemp(dir=self.path.parent, prefix=f"{self.path.name}.")
        try:
            with open(descriptor, "w", encoding="utf-8") as file:
                file.write(_PREFIX + re.sub(r"[:\\]", r"\\\g<0>", password) + "\n")
            os.replace(temporary, self.path)
        except OSError:
            os.unlink(temporary)
            raise

    def _version(self) -> tuple[int, int] | None:
        with suppress(OSError):
            found = self.path.stat()
            return found.st_ino, found.st_mtime_ns
        return None

    def _stored(self) -> str | None:
        with suppress(OSError):
            for line in self.path.read_text("utf-8", "replace").split("\n"):
                if line.startswith(_PREFIX):
                    return re.sub(r"\\(.)", r"\1", line.removeprefix(_PREFIX))
        return None
