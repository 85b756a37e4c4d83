"""Starts `millpond serve --attached` whenever a request finds no server on the socket.

The servers of a host elect one of them with a file lock, and each exits when its stdin closes. A start does not wait:
the request's retries poll it. So it needs no thread, which a fork would lose, and every call keeps its deadline.
"""

import atexit
import json
import logging
import os
import re
import socket
import subprocess
import threading
from collections.abc import Callable
from contextlib import suppress
from enum import Enum, auto
from pathlib import Path

from .._clock import now
from .._errors import MillpondError
from .failure import Failure
from .host import attach_failed, check_host, find_binary, socket_path
from .password import PasswordFile

logger = logging.getLogger("millpond")

_POLL_INTERVAL = 0.02
_RESTART_INTERVAL = 1.0
# A server that takes longer still exits by itself.
_STOP_WAIT = 5.0
# The variables of a separate server, which conflict with an attached one.
_NOT_INHERITED = re.compile(
    "MILLPOND_(LISTEN|DATA_DIR|(DIRECT_)?DATABASE_|ADMIN_KEY|TLS_|OIDC_|ALLOW_HOST|ADVERTISE|REQUIRE_SYNC|MAX_CLIENT_"
    "|UNAUTHENTICATED_|PORT_VARIABLE|WAIT_FOR_DATABASE|EXPECT_VOLUME)"
)

_lock = threading.RLock()
_in_use: set["AttachedServer"] = set()
"""Those for which this process has launched a server or keeps a password file."""


class State(Enum):
    """The state of the server that this process launched."""

    STOPPED = auto()
    """There is none, although another process may run one."""
    STARTING = auto()
    """It has not reported its status yet."""
    STARTED = auto()
    """It reported that it listens. A crash is noticed only when a request cannot connect."""


class AttachedServer:
    password_file: PasswordFile | None = None

    def __init__(self, path: Path, settings: dict[str, str], not_inherited: re.Pattern[str] = _NOT_INHERITED) -> None:
        self.url = f"unix:{path}"
        self._settings: dict[str, str] | Callable[..., dict[str, str]] = settings
        self._path = path
        self._not_inherited = not_inherited
        self._process: subprocess.Popen[bytes] | None = None
        self._exiting: list[subprocess.Popen[bytes]] = []
        self._pid = os.getpid()
        self._state = State.STOPPED
        self._output = b""
        """What a starting server has written."""
        self._failure: Failure | None = None
        self._launch_at = 0.0
        self._checked = False
        self._has_responded = False

    @property
    def process(self) -> subprocess.Popen[bytes] | None:
        return self._process

    @property
    def settings(self) -> dict[str, str]:
        settings = self._settings(self.password_file) if callable(self._settings) else self._settings
        if not self.password_file:
            return settings
        path = re.sub(r"['\\]", r"\\\g<0>", str(self.password_file.path))
        return settings | {"database_url": f"{settings['database_url']} passfile='{path}'"}

    def choose_settings_with(self, choose: Callable[[PasswordFile | None], dict[str, str]]) -> None:
        """For settings that depend on the state of the database at each launch."""
        self._settings = choose

    def use_password(self, user: str, function: Callable[[], str]) -> None:
        # As in the TypeScript SDK. Processes with different roles can share a server, so each role has its own file.
        self.password_file = PasswordFile(socket_path(self._path.stem, user).with_suffix(".pgpass"), function)

    def without_application(self) -> "AttachedServer":
        """Returns a copy that can be pickled for a worker's supervisor."""
        copy = AttachedServer(self._path, {})
        copy._settings = self._settings
        copy.password_file = self.password_file and self.password_file.without_function()
        return copy

    def check_socket(self) -> None:
        if not self._checked:
            check_host(self._path)
            self._checked = True

    def prepare(self) -> None:
        """Precedes each request, whichever process runs the server."""
        self.check_socket()
        if self.password_file:
            _in_use.add(self)
            self.password_file.keep_fresh()

    def confirm(self) -> None:
        """Notes that a server has responded, and reaps one that lost the election."""
        self._has_responded = True
        self._failure = None
        if self._state is State.STARTING or self._exiting:
            with _lock:
                self._poll()

    def start(self) -> MillpondError:
        """Launches a server unless one is starting. Returns the error for the request that could not connect."""
        self._checked = False
        self.prepare()
        with _lock:
            self._poll()
            if self._state is not State.STARTING and now() >= self._launch_at and not self._is_listening():
                if self.password_file and (error := self.password_file.obstacle(has_responded=self._has_responded)):
                    return error
                self._launch()
            if failure := self._failure:
                # While a new server starts, the previous one's failure is not final.
                temporary = self._has_responded or self._state is State.STARTING or failure.is_temporary
                return attach_failed(failure.message, retryable=temporary)
        message = f"the attached server does not listen on {self._path} yet"
        return MillpondError("unreachable", message, retryable=True, retry_after=_POLL_INTERVAL)

    def stop(self) -> None:
        """Stops the server if this process runs it. Whoever needs it next starts another."""
        with _lock:
            self._poll()
            self._release()
            self._launch_at = 0
            _in_use.discard(self)
            exiting = list(self._exiting)
        for process in exiting:
            with suppress(subprocess.TimeoutExpired):
                process.wait(_STOP_WAIT)
        if self.password_file:
            self.password_file.close(self._is_listening)

    def _is_listening(self) -> bool:
        with socket.socket(socket.AF_UNIX) as probe:
            probe.setblocking(False)
            try:
                probe.connect(str(self._path))
            except OSError as error:
                # A full backlog belongs to a running server.
                return isinstance(error, BlockingIOError)
            return True

    def _launch(self) -> None:
        if self._process and self._process.poll():
            logger.warning("the attached server ended with status %d and is restarting", self._process.returncode)
        # The previous server still runs if only its socket file was deleted.
        self._release()
        variables = {name: value for name, value in os.environ.items() if not self._not_inherited.match(name)}
        if self.password_file:
            # It would take precedence over the file.
            variables.pop("PGPASSWORD", None)
        settings = self.settings
        try:
            if directory := settings.get("data_dir"):
                os.makedirs(directory, 0o700, exist_ok=True)
            # In its own session, Ctrl-Z or a group kill does not stop the server that other processes use.
            process = subprocess.Popen(
                [find_binary(), "serve", "--attached"],
                env=variables,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                bufsize=0,
                start_new_session=True,
            )
        except OSError as error:
            raise attach_failed(str(error), retryable=self._has_responded) from None
        assert process.stdin and process.stdout
        self._process = process
        self._output = b""
        self._state = State.STARTING
        self._launch_at = now() + _RESTART_INTERVAL
        _in_use.add(self)
        os.set_blocking(process.stdout.fileno(), False)
        with suppress(BrokenPipeError):
            process.stdin.write(json.dumps({"socket": str(self._path), **settings}).encode() + b"\n")

    def _poll(self) -> None:
        if self._pid != os.getpid():
            # A forked process must not keep its parent's server alive.
            self._pid = os.getpid()
            self._release()
            for process in self._exiting:
                process.returncode = 0
        self._exiting = [process for process in self._exiting if process.poll() is None]
        if self._state is not State.STARTING:
            return
        assert self._process and self._process.stdout
        try:
            chunk = os.read(self._process.stdout.fileno(), 1 << 16)
        except BlockingIOError:
            return
        self._output += chunk
        if line := re.search(rb'^\{".*\n', self._output, re.MULTILINE):
            status = json.loads(line[0])
        elif chunk:
            return
        else:
            message = f"{self._process.args!r} exited before it listened"
            status = {"status": "failed", "message": message, "cause": "other"}
        self._failure = Failure(status["message"], status.get("cause")) if status["status"] == "failed" else None
        if status["status"] == "listening":
            self._state = State.STARTED
        else:
            self._release()
        if self._failure:
            self._launch_at = now() + _RESTART_INTERVAL

    def _release(self) -> None:
        process = self._process
        self._state = State.STOPPED
        self._process = None
        if process:
            assert process.stdin and process.stdout
            process.stdin.close()
            process.stdout.close()
            self._exiting.append(process)


@atexit.register
def _stop_all() -> None:
    for server in list(_in_use):
        server.stop()


def _after_fork() -> None:
    global _lock
    _lock = threading.RLock()
    _stop_all()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
