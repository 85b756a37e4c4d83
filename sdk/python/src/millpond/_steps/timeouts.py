"""Finds the asyncio timeouts around steps, sleeps and waits, which cannot expire while the job is suspended."""

import asyncio
import gc
import math
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from contextvars import Context
from types import MethodType
from typing import Any

from .branches import Branches, coroutines_of, frames_of
from .call import Call


class Timeouts:
    """All times are on the clock of the call's loop."""

    def __init__(self) -> None:
        self._ends: dict[Call, float] = {}
        self._expiries: dict[object, float] = {}

    @contextmanager
    def watch(self, call: Call, task: asyncio.Task[Any], seconds: float) -> Iterator[None]:
        """Marks the span of a sleep or wait that ends by itself after `seconds`."""
        loop = task.get_loop()
        self._ends[call] = loop.time() + seconds
        # A task cannot see its own blocks while it runs.
        reading = loop.call_soon(lambda: self._expiries.update({task: _block_expiry(task)}), context=Context())
        try:
            yield
        finally:
            reading.cancel()
            del self._ends[call]
            self._expiries.pop(task, None)

    def first_cut_short(self, branches: Branches, waiting: Collection[Call]) -> Call | None:
        """Returns a watched call whose timeout expires before any of the calls inside it has ended."""
        timers = scheduled_timeouts(branches.loop)
        for task in {
            *branches.tasks(),
            *(call.task for call in waiting if call.task and call.task.get_loop() is branches.loop),
        }:
            expiry = min(self._expiries.get(task) or _block_expiry(task), timers.get(task, math.inf))
            if expiry < math.inf:
                inside = awaited_by(task)
                calls = [call for call in waiting if call.task in inside]
                if calls and all(expiry < self._ends.get(call, -math.inf) for call in calls):
                    return calls[0]
        return None


def is_inside_timeout(branches: Branches, task: asyncio.Task[Any]) -> bool:
    """Returns whether a timeout of the job can cancel the running task."""
    timers = scheduled_timeouts(branches.loop)
    if task in timers or task is branches.main:
        return task in timers
    outer = [each for each in timers if isinstance(each, asyncio.Task) and branches.is_awaited(each)]
    if branches.main and _block_expiry(branches.main) < math.inf:
        outer.append(branches.main)
    return any(task in awaited_by(each) for each in outer if each is branches.main or branches.owns(each))


def scheduled_timeouts(loop: asyncio.AbstractEventLoop) -> dict[object, float]:
    """Returns each task's first expiry, also from inside other context managers. uvloop hides its timers."""
    expiries: dict[object, float] = {}
    for timer in getattr(loop, "_scheduled", ()):
        owner = getattr(timer._callback, "__self__", None)
        if isinstance(owner, asyncio.Timeout):
            task = getattr(owner, "_task", None)
            expiries[task] = min(timer.when(), expiries.get(task, math.inf))
    return expiries


def _block_expiry(task: asyncio.Task[Any]) -> float:
    # A coroutine refers to the `__aexit__` of each open block, or since Python 3.14 to its object.
    held = (each.__self__ if type(each) is MethodType else each for each in gc.get_referents(*coroutines_of(task)))
    timeouts = (vars(each) for each in held if type(each) is asyncio.Timeout)
    timers = [timeout.get("_timeout_handler") for timeout in timeouts if timeout.get("_task") is task]
    # `wait`, and `wait_for` in Python 3.11, have a timer of their own.
    timers.append(_asyncio_locals(task).get("timeout_handle"))
    return min((timer.when() for timer in timers if timer and hasattr(timer, "when")), default=math.inf)


def awaited_by(task: asyncio.Task[Any]) -> set[object]:
    """Returns the task and the futures that it awaits, directly or through others, up to any `shield`."""
    found: set[object] = set()
    pending: list[object] = [task]
    while pending:
        future = pending.pop()
        if not asyncio.isfuture(future) or future in found:
            continue
        found.add(future)
        pending += [getattr(future, "_fut_waiter", None), *getattr(future, "_children", ())]
        if isinstance(future, asyncio.Task):
            names = _asyncio_locals(future)
            pending += [names.get("fut"), *names.get("fs", ()), *getattr(names.get("self"), "_tasks", ())]
    return found


def _asyncio_locals(task: asyncio.Task[Any]) -> Mapping[str, Any]:
    """Returns the variables of the asyncio function in which the task is blocked, if any."""
    frames = frames_of(task)
    is_asyncio = frames and frames[-1].f_globals.get("__name__") in ("asyncio.tasks", "asyncio.taskgroups")
    return frames[-1].f_locals if is_asyncio else {}
