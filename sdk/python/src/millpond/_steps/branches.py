"""Tells what the asyncio tasks of one job are doing.

asyncio has no public way to ask, so this reads its attributes. What it cannot recognize counts as busy, which delays a
suspension and loses no work.
"""

import asyncio
import gc
import inspect
from collections.abc import Callable, Container, Iterator
from contextvars import Context
from enum import IntEnum
from types import FrameType
from typing import Any


class Activity(IntEnum):
    BLOCKED = 0
    """It awaits only steps, sleeps, waits and other branches."""
    SYNCHRONIZING = 1
    """It awaits a lock, an event or a queue, which may depend on another branch."""
    BACKGROUND = 2
    """It awaits something else, and no branch awaits it."""
    BUSY = 3
    """It awaits something else, such as a query."""


class Branches:
    def __init__(self, is_own: Callable[[Context], bool], main: asyncio.Task[Any] | None) -> None:
        self.loop = asyncio.get_running_loop()
        self.main = main
        self._is_own = is_own

    def can_run(self) -> bool | None:
        """Returns whether the loop is about to run code of the job, or None for a loop that hides that, like uvloop."""
        ready = getattr(self.loop, "_ready", None)
        return None if ready is None else any(self._is_own(handle._context) for handle in [*ready])

    def activities(self, in_calls: Container[object]) -> dict[object, Activity]:
        """Returns what each task does, apart from those in `in_calls`."""
        return {task: self._activity(task) for task in self.tasks(in_calls)}

    def tasks(self, excluded: Container[object] = ()) -> list[asyncio.Task[Any]]:
        tasks = (task for task in asyncio.all_tasks(self.loop) if task not in excluded)
        return [task for task in tasks if task is self.main or self.owns(task)]

    def is_awaited(self, task: asyncio.Task[Any]) -> bool:
        return task is self.main or any(
            isinstance(getattr(callback, "__self__", None), asyncio.Task)
            or str(getattr(callback, "__module__", "")).startswith(("asyncio.", "anyio."))
            for callback, _ in _callbacks(task)
        )

    def owns(self, task: asyncio.Task[Any]) -> bool:
        if hasattr(task, "get_context"):
            return self._is_own(task.get_context())
        # Python 3.11 shows a task's context only beside the callback that wakes it.
        wakers = _callbacks(getattr(task, "_fut_waiter", None))
        return any(getattr(waker, "__self__", None) is task and self._is_own(context) for waker, context in wakers)

    def _activity(self, task: asyncio.Task[Any]) -> Activity:
        future = getattr(task, "_fut_waiter", None)
        frames = frames_of(task)
        if future is not None and not future.done():
            if self._is_branch(future) or any(map(self._joins_branches, frames[-2:])):
                return Activity.BLOCKED
            modules = [str(frame.f_globals.get("__name__")) for frame in frames]
            # AnyIO waits for a socket with an event.
            if {"asyncio.locks", "asyncio.queues"} & {*modules} and not any(m.startswith("anyio.") for m in modules):
                return Activity.SYNCHRONIZING
        return Activity.BUSY if self.is_awaited(task) else Activity.BACKGROUND

    def _is_branch(self, future: Any) -> bool:
        """Returns whether only tasks of the job can keep this future from ending."""
        if future.done():
            return True
        if isinstance(future, asyncio.Task):
            return future is asyncio.current_task() or self.owns(future)
        if children := getattr(future, "_children", None):
            return all(map(self._is_branch, children))
        return any(getattr(callback, "__qualname__", "").startswith("shield.") for callback, _ in _callbacks(future))

    def _joins_branches(self, frame: FrameType) -> bool:
        if frame.f_globals.get("__name__") != "asyncio.tasks":
            return frame.f_code.co_qualname in ("TaskGroup.__aexit__", "TaskGroup._aexit")
        if frame.f_code.co_name == "_wait_for_one":
            return True
        futures = frame.f_locals.get("fs") or [frame.f_locals.get("fut")]
        return all(asyncio.isfuture(future) and self._is_branch(future) for future in futures)


def has_unread_exception(task: asyncio.Task[Any] | None) -> bool:
    return bool(getattr(task, "_log_traceback", False))


def has_outlived_gather(task: asyncio.Task[Any] | None) -> bool:
    """Returns whether only a `gather` that has already raised refers to the task."""
    joins = _gathers(task)
    return bool(joins) and all(asyncio.isfuture(join) and join.done() for join in joins)


def owning_gather(task: asyncio.Task[Any]) -> asyncio.Future[Any] | None:
    """Returns the `gather` that has created the task from a coroutine, so that no other code can await it."""
    joins = _gathers(task)
    # `gather` clears this flag only on the tasks that it creates.
    is_private = len(joins) == 1 and not getattr(task, "_log_destroy_pending", True)
    return joins[0] if is_private and asyncio.isfuture(joins[0]) else None


def _gathers(task: asyncio.Task[Any] | None) -> list[Any]:
    """Returns for each of the task's callbacks the future of its `gather`, or None."""
    return [
        inspect.getclosurevars(callback).nonlocals.get("outer")
        if inspect.isfunction(callback) and callback.__module__ == "asyncio.tasks"
        else None
        for callback, _ in _callbacks(task)
    ]


def _callbacks(future: object) -> list[tuple[object, Context]]:
    return getattr(future, "_callbacks", None) or []


def frames_of(task: asyncio.Task[Any]) -> list[FrameType]:
    return [getattr(each, "cr_frame", None) or each.ag_frame for each in coroutines_of(task)]


def coroutines_of(task: asyncio.Task[Any]) -> Iterator[Any]:
    """Yields the coroutines that await each other, outermost first."""
    coroutine: Any = task.get_coro()
    while getattr(coroutine, "cr_frame", None) or getattr(coroutine, "ag_frame", None):
        yield coroutine
        coroutine = getattr(coroutine, "cr_await", None) or getattr(coroutine, "ag_await", None)
        if type(coroutine).__name__ in ("async_generator_asend", "async_generator_athrow"):
            # These have no attribute for their generator.
            coroutine = next(filter(inspect.isasyncgen, gc.get_referents(coroutine)), None)
