"""The threads and the event loop of a check. None keeps the process alive, and none can write through Millpond."""

import asyncio
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from contextvars import Context
from typing import ParamSpec, TypeVar

from .._http.read_only import without_writes

P = ParamSpec("P")
T = TypeVar("T")


def start(function: Callable[[], T]) -> Future[T]:
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            with without_writes():
                future.set_result(function())
        except BaseException as error:  # noqa: BLE001 - the future passes it on
            future.set_exception(error)
        finally:
            _close_django_connections()

    threading.Thread(target=Context().run, args=[run], name="millpond-check", daemon=True).start()
    return future


class SharedLoop:
    """All coroutines share it, as in a worker, because a pool or a lock is bound to the first loop that uses it."""

    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()
        self.loop.set_default_executor(_Executor())
        # A workflow can abandon a branch that fails.
        self.loop.set_exception_handler(lambda *_: None)
        self._stopping = asyncio.Event()
        self.closed = start(self._run)

    def stop(self) -> None:
        with suppress(RuntimeError):
            self.loop.call_soon_threadsafe(self._stopping.set)

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self.loop) as runner:
            runner.run(self._stopping.wait())


class _Executor(ThreadPoolExecutor):
    """The interpreter would wait for the threads of an ordinary one."""

    def submit(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        return start(lambda: function(*args, **kwargs))


def _close_django_connections() -> None:
    if "django.db" in sys.modules and sys.modules["django.conf"].settings.configured:
        with suppress(Exception):
            sys.modules["django.db"].connections.close_all()
