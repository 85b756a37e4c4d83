"""The threads of a process that runs tasks, and raising an exception in one."""

import asyncio
import functools
import sys
import threading
import traceback
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from queue import SimpleQueue
from typing import Any, ParamSpec, TypeVar

from .._context import JobContext, running
from . import django_connections
from .settings import logger

P = ParamSpec("P")
T = TypeVar("T")


class Threads:
    """Runs the event loop on the main thread, and each `def` on another."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        # Not an executor: `multiprocessing` reports a failure for every process that one of its threads forks.
        self._calls: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._count = 0

    def run_until_done(self, serving: asyncio.Task[None]) -> None:
        serving.add_done_callback(lambda _: self._loop.stop())
        while not serving.done():
            self._run_main_thread()
        serving.result()

    def submit(self, call: Callable[[], None], busy_slots: int) -> None:
        if self._count < busy_slots:
            self._count += 1
            threading.Thread(target=self._work, name=f"millpond-task-{self._count}", daemon=True).start()
        self._calls.put(call)

    def return_loop(self) -> None:
        """Makes the loop's next iteration run on the main thread."""

    def _run_main_thread(self) -> None:
        self._run_loop()

    def _run_loop(self) -> None:
        # `sys.exit()` in a task's subtask ends the loop. It must fail only the task that awaits it.
        with suppress(SystemExit):
            self._loop.run_forever()

    def _work(self) -> None:
        while call := self._calls.get():
            try:
                call()
            except Exception as error:  # noqa: BLE001 - the job has failed, and the thread must go on
                logger.error("cannot handle the exception of a task: %r", error)
            del call


class MainThread(Threads):
    """Runs one task at a time on the main thread, the only one that can set signal handlers or be woken by a signal.

    A `def` may depend on the loop, so that moves to another thread, and stays there until a coroutine is to run.
    """

    _has_lent_loop = False

    def submit(self, call: Callable[[], None], busy_slots: int) -> None:
        self._calls.put(call)
        if not self._has_lent_loop:
            self._has_lent_loop = True
            self._loop.stop()

    def return_loop(self) -> None:
        if self._has_lent_loop:
            self._has_lent_loop = False
            self._loop.stop()

    def run_until_done(self, serving: asyncio.Task[None]) -> None:
        serving.add_done_callback(lambda _: self.return_loop())
        super().run_until_done(serving)

    def _run_main_thread(self) -> None:
        self._run_loop()
        if self._has_lent_loop:
            threading.Thread(target=self._borrow_loop, name="millpond-loop", daemon=True).start()
            # As in any other thread, a `def` that asks for a loop must not get the running one.
            asyncio.set_event_loop(None)
            self._work()
            asyncio.set_event_loop(self._loop)

    def _borrow_loop(self) -> None:
        while self._has_lent_loop:
            self._run_loop()
        self._calls.put(None)


class Executor(ThreadPoolExecutor):
    """The threads of `asyncio.to_thread`. Cancelling a coroutine does not stop them, so this tracks whose they are."""

    def __init__(self, concurrency: int) -> None:
        super().__init__(max(concurrency, 32), "asyncio")
        self.pending: dict[Future[Any], JobContext | None] = {}

    def submit(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        future = super().submit(_with_usable_connections, functools.partial(function, *args, **kwargs))
        self.pending[future] = running.get(None)
        future.add_done_callback(self.pending.pop)
        return future


def _with_usable_connections(call: Callable[[], T]) -> T:
    django_connections.close_broken()
    return call()


class Interruptible:
    """Marks the span in which a `def` runs its own code, so that an exception for it cannot hit the worker's."""

    def __init__(self) -> None:
        self._thread: int | None = None
        # A signal handler can run while its thread holds this.
        self._lock = threading.RLock()

    def __enter__(self) -> None:
        self._thread = threading.get_ident()

    def __exit__(self, *_: object) -> None:
        with self._lock:
            self._thread = None

    def stack(self) -> list[str]:
        """Returns the formatted frames of the task, outermost first."""
        frames = []
        frame = sys._current_frames().get(self._thread or 0)
        while frame and frame.f_globals.get("__name__") != "millpond._tasks.registry":
            frames.append((frame, frame.f_lineno))
            frame = frame.f_back
        return traceback.StackSummary.extract(reversed(frames)).format()

    def interrupt(self, error: BaseException) -> None:
        """Raises at most once. Another thread gets only the error's class, and only once it runs Python code."""
        with self._lock:
            thread, self._thread = self._thread, None
            if thread == threading.get_ident():
                raise error
            if thread is not None:
                # Some builds of Python lack it.
                import ctypes

                ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), ctypes.py_object(type(error)))
