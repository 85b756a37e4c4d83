"""A process that runs tasks: `async def` on its event loop, and `def` in threads."""

import asyncio
import contextvars
import fcntl
import functools
import io
import json
import os
import signal
import socket
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AsyncExitStack, suppress
from queue import SimpleQueue
from typing import Any, ParamSpec, TypeVar

from .._clock import now
from .._context import JobContext, running
from .._execution import Execution
from .._json import encode
from .._records import Wire
from .._registry import Registry
from .settings import Settings, load, logger

P = ParamSpec("P")
T = TypeVar("T")

_STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)


class _Executor(ThreadPoolExecutor):
    """The threads of `asyncio.to_thread`. Cancelling a coroutine does not stop them, so this tracks whose they are."""

    def __init__(self, concurrency: int) -> None:
        super().__init__(max(concurrency, 32), "asyncio")
        self.pending: dict[Future[Any], JobContext | None] = {}

    def submit(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        future = super().submit(function, *args, **kwargs)
        self.pending[future] = running.get(None)
        future.add_done_callback(self.pending.pop)
        return future


class Child:
    def __init__(self, registry: Registry, channel: socket.socket, concurrency: int) -> None:
        self._registry = registry
        self._channel = channel
        self._sending = threading.Lock()
        self._executor = _Executor(concurrency)
        # Not an executor: `multiprocessing` reports a failure for every process that one of its threads forks.
        self._calls: SimpleQueue[Callable[[], None]] = SimpleQueue()
        self._thread_count = 0
        self._running: dict[int, Execution] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._closed = asyncio.Event()

    async def serve(self) -> None:
        loop = asyncio.get_running_loop()
        loop.set_default_executor(self._executor)
        async with AsyncExitStack() as stack:
            for lifespan in self._registry.lifespans:
                await stack.enter_async_context(lifespan())
            loop.add_reader(self._channel, self._read)
            self._send("ready")
            await self._closed.wait()

    def _send(self, *message: object) -> None:
        line = encode(message) + b"\n"
        # The reader notices that the supervisor is gone.
        with self._sending, suppress(OSError):
            self._channel.sendall(line)

    def _receive(self, size: int) -> bytes:
        """Normally makes one call, because each has to win the GIL back from the tasks."""
        data = b""
        while len(data) < size:
            if not (chunk := self._channel.recv(size - len(data), socket.MSG_WAITALL)):
                raise ConnectionError
            data += chunk
        return data

    def _read(self) -> None:
        try:
            message = self._receive(int.from_bytes(self._receive(4)))
        except OSError:
            if self._running:
                # Without a supervisor there are no heartbeats, so these jobs will run again elsewhere.
                os.killpg(0, signal.SIGKILL)
            asyncio.get_running_loop().remove_reader(self._channel)
            return self._closed.set()
        match json.loads(message):
            case ["run", start_by, jobs]:
                for number, job in jobs:
                    self._dispatch(number, job, start_by)
            case ["cancel", number, cause] if execution := self._running.get(number):
                execution.context._cancel(cause)

    def _dispatch(self, number: int, job: Wire, start_by: float) -> None:
        execution = Execution(self._registry, job, lambda kind, value: self._send(kind, number, value))
        self._running[number] = execution
        loop = asyncio.get_running_loop()
        if execution.is_async:
            self._tasks.add(task := loop.create_task(self._run_on_loop(number, start_by)))
            task.add_done_callback(self._tasks.discard)
            return
        if self._thread_count < len(self._running):
            self._thread_count += 1
            threading.Thread(target=self._work, name=f"millpond-task-{self._thread_count}", daemon=True).start()
        self._calls.put(functools.partial(contextvars.copy_context().run, self._run_in_thread, number, start_by, loop))

    def _work(self) -> None:
        while True:
            try:
                self._calls.get()()
            except Exception as error:  # noqa: BLE001 - the job has failed, and the thread must go on
                logger.error("cannot handle the exception of a task: %r", error)

    def _may_start(self, number: int, start_by: float) -> bool:
        self._send("starting", number)
        return now() < start_by and not self._running[number].context.cancelled

    async def _run_on_loop(self, number: int, start_by: float) -> None:
        try:
            if self._may_start(number, start_by):
                await self._running[number].arun()
        finally:
            self._end(number)

    def _run_in_thread(self, number: int, start_by: float, loop: asyncio.AbstractEventLoop) -> None:
        try:
            if self._may_start(number, start_by):
                _close_old_django_connections()
                self._running[number].run(loop)
                _close_old_django_connections()
        finally:
            self._end(number)

    def _end(self, number: int) -> None:
        context = self._running[number].context
        if context._is_cancelled:
            for future, owner in self._executor.pending.copy().items():
                if owner is context and not future.done():
                    return future.add_done_callback(lambda _: self._end(number))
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
    lifeline = os.dup(0)
    with open(os.devnull) as nothing:
        os.dup2(nothing.fileno(), 0)
    if sys.platform == "linux":
        # When the supervisor's end of this pipe closes, the kernel kills the process group, with the tasks' commands.
        fcntl.fcntl(lifeline, fcntl.F_SETOWN, -os.getpid())
        fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
        fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC)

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
    with asyncio.Runner() as runner:
        serving = runner.get_loop().create_task(Child(registry, channel, settings.concurrency).serve())
        # `sys.exit()` in a task's subtask ends the loop. It must fail only the task that awaits it.
        while not serving.done():
            with suppress(SystemExit):
                runner.get_loop().run_until_complete(serving)
        serving.result()
