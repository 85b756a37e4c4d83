"""Finds programs, and runs them as child processes that can be stopped and started again."""

import glob
import os
import shutil
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from signal import Signals

START_SECONDS = 120

# The shell's settings must not lead a child to a real server or database.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("MILLPOND_", "PG"))}


class Failure(Exception):
    """An error that is reported without a traceback."""


def find(program: str, remedy: str) -> str:
    # Debian keeps HAProxy and PostgreSQL's server programs off a user's PATH.
    places = [*os.get_exec_path(), "/usr/sbin", *sorted(glob.glob("/usr/lib/postgresql/*/bin"), reverse=True)]
    if found := shutil.which(program, path=os.pathsep.join(places)):
        return os.path.realpath(found)
    raise Failure(f"{program} was not found: {remedy}")


def free_port() -> int:
    """Leaves the port in TIME_WAIT: a server can listen on it, but the next call does not choose it."""
    with socket.create_server(("127.0.0.1", 0)) as probe, socket.create_connection(probe.getsockname()):
        probe.accept()[0].close()
        return int(probe.getsockname()[1])


def run(*command: str, user: str | None = None, **variables: str) -> str:
    """Runs a command to its end, and returns its output."""
    done = subprocess.run(
        command, input="", capture_output=True, text=True, check=False, cwd="/", user=user, env=ENVIRONMENT | variables
    )
    if done.returncode != 0:
        raise Failure(f"{' '.join(command)} failed:\n{done.stderr}")
    return done.stdout


@dataclass
class Service:
    command: list[str]
    log: Path
    check: Callable[[], object]
    """Raises `Failure` or `OSError` until the service is ready."""
    stop_signal: Signals = Signals.SIGTERM
    kill_signal: Signals = Signals.SIGKILL
    user: str | None = None
    variables: dict[str, str] = field(default_factory=dict)
    process: subprocess.Popen[bytes] | None = None
    signalled: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        if self.process and self.process.poll() is None:
            return
        with self.log.open("a") as log:
            self.process = subprocess.Popen(
                self.command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd="/",
                user=self.user,
                env=ENVIRONMENT | self.variables,
                start_new_session=True,
            )
        deadline = time.monotonic() + START_SECONDS
        while self.process.poll() is None and time.monotonic() < deadline:
            try:
                self.check()
                threading.Thread(target=self._report_crash, args=[self.process], daemon=True).start()
                return
            except (Failure, OSError):
                time.sleep(0.1)
        raise Failure(f"{self.log.stem} did not start:\n{self._log_tail()}")

    def stop(self) -> None:
        self._end(self.stop_signal)

    def kill(self) -> None:
        self._end(self.kill_signal)

    def _end(self, signal: Signals) -> None:
        if self.process:
            self.signalled = self.process
            self.process.send_signal(signal)
            self.process.wait()

    def _report_crash(self, process: subprocess.Popen[bytes]) -> None:
        status = process.wait()
        if process is not self.signalled:
            print(f"{self.log.stem} exited with status {status}:\n{self._log_tail()}", file=sys.stderr)

    def _log_tail(self) -> str:
        return "\n".join(self.log.read_text(errors="replace").splitlines()[-20:])
