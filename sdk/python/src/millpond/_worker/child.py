"""A process that runs tasks: `async def` on its event loop, and `def` in threads."""

import asyncio
import contextvars
import io
import json
import os
import signal
import socket
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, suppress

from .._clock import now
from .._execution import Execution, Settlement
from .._json import encode
from .._records import Wire
from .._registry import Registry
from .lines import Lines
from .settings import Settings, load, logger

_PR_SET_PDEATHSIG = 1
_STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)


class Child:
    def __init__(self, registry: Registry, channel: socket.socket, concurrency: int) -> None:
        self._registry = registry
        self._channel = channel
        self._lines = Lines()
        self._sending = threading.Lock()
        self._threads = ThreadPoolExecutor(concurrency, "millpond-task")
        self._running: dict[int, Execution] = {}
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._closed = asyncio.Event()

    async def serve(self) -> None:
        async with AsyncExitStack() as stack:
            for lifespan in self._registry.lifespans:
                await stack.enter_async_context(lifespan())
            asyncio.get_running_loop().add_reader(self._channel, self._read)
            self._send("ready")
            await self._closed.wait()

    def _send(self, *message: object) -> None:
        line = encode(message) + b"\n"
        # The reader notices that the supervisor is gone.
        with self._sending, suppress(OSError):
            self._channel.sendall(line)

    def _read(self) -> None:
        try:
            chunk = self._channel.recv(1 << 16)
        except OSError:
            chunk = b""
        if not chunk:
            if self._running:
                # Without a supervisor there are no heartbeats, so these jobs will run again elsewhere.
                os.killpg(0, signal.SIGKILL)
            asyncio.get_running_loop().remove_reader(self._channel)
            self._closed.set()
        for line in self._lines.feed(chunk):
            match json.loads(line):
                case ["run", start_by, jobs]:
                    self._send("received", [number for number, _ in jobs])
                    in_time = now() < start_by
                    for number, job in jobs:
                        if in_time:
                            self._start(number, job)
                        else:
                            self._send("ended", number, *Settlement("release", {}))
                case ["cancel", number]:
                    if execution := self._running.get(number):
                        execution.context.cancelled = True
                    if task := self._tasks.get(number):
                        task.cancel()

    def _start(self, number: int, job: Wire) -> None:
        execution = Execution(self._registry, job, lambda kind, value: self._send(kind, number, value))
        self._running[number] = execution
        loop = asyncio.get_running_loop()
        if execution.is_async:
            self._tasks[number] = loop.create_task(execution.arun())
            self._tasks[number].add_done_callback(lambda _: self._end(number))
        else:
            self._threads.submit(contextvars.copy_context().run, self._run_in_thread, number, loop)

    def _run_in_thread(self, number: int, loop: asyncio.AbstractEventLoop) -> None:
        try:
            _close_old_django_connections()
            self._running[number].run(loop)
            _close_old_django_connections()
        finally:
            self._end(number)

    def _end(self, number: int) -> None:
        self._tasks.pop(number, None)
        self._send("ended", number, *self._running.pop(number).settlement)


def _close_old_django_connections() -> None:
    """Django does this around each request. Without it, a thread would keep a broken connection for good."""
    if "django.db" in sys.modules:
        from django.conf import settings
        from django.db import close_old_connections

        try:
            if settings.configured:
                close_old_connections()
        except Exception:  # noqa: BLE001 - it must not change the job's outcome
            logger.exception("cannot close Django's database connections")


def _follow_supervisor(channel: socket.socket) -> None:
    """Leaves stopping to the supervisor, and dies with it even while a task holds the GIL."""
    # systemd signals every process of a service. Unlike SIG_IGN, a handler is not inherited by a task's commands.
    for number in _STOP_SIGNALS:
        signal.signal(number, lambda *_: None)
    if sys.platform == "linux":
        with suppress(ImportError):
            import ctypes

            ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)

    def leave() -> None:
        channel.close()
        for number in _STOP_SIGNALS:
            signal.signal(number, signal.SIG_DFL)

    channel.set_inheritable(False)
    os.register_at_fork(after_in_child=leave)


def main() -> None:
    channel, settings = socket.socket(fileno=int(sys.argv[1])), Settings(**json.loads(sys.argv[2]))
    _follow_supervisor(channel)
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)
    registry = load(settings)
    # The application may have set a default timeout for sockets.
    channel.settimeout(None)
    asyncio.run(Child(registry, channel, settings.concurrency).serve())
