"""One call of a step, sleep or wait, and how its thread or coroutine blocks."""

import asyncio
import inspect
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, NamedTuple

from .._clock import call_later
from .._records import Wire, replay_of
from .._step_call import StepContext, StepTry, running_step, running_try


class StepKey(NamedTuple):
    kind: str
    name: str
    occurrence: int


def key_of(step: Wire) -> StepKey:
    return StepKey(step["kind"], step["name"], step["occurrence"])


def current_task() -> asyncio.Task[Any] | None:
    return asyncio.current_task() if asyncio._get_running_loop() else None


def current_branch() -> object:
    return current_task() or threading.current_thread()


@dataclass(eq=False, slots=True)
class Call:
    key: StepKey
    position: int
    """Its place among the calls of this run."""
    entry: Wire
    """What the journal has under its key, which can be superseded or empty."""
    order: int | None
    """The place of its outcome among the job's, once it has one. All outcomes that were stored without one have 0."""
    after: "Call | None"
    """The failed call to which it reacts, directly or down its chain."""
    task: asyncio.Task[Any] | None
    """None for a blocking call."""
    is_replayed: bool
    started_after: int
    """The greatest order that the task had received when it made this call."""
    replay: Wire = field(default_factory=dict)
    """What each of its writes stores for later runs."""
    error: BaseException | None = None
    _is_woken: bool = False
    _waker: Callable[[], object] | None = None

    @property
    def state(self) -> str:
        """The state of its entry, `absent` if it has to run or to be created, or `uploading` if it lacks children."""
        if not self.entry or self.entry.get("superseded"):
            return "absent"
        counts = self.entry.get("call")
        if counts and counts["started"] < counts["total"] and self.entry["state"] == "pending":
            return "uploading"
        return str(self.entry["state"])

    @property
    def arrival(self) -> tuple[datetime, float, int]:
        """Sorts the sleeps and waits that have ended."""
        due = replay_of(self.entry).get("due")
        time = datetime.fromisoformat(due or self.entry.get("signal_time") or self.entry["end_time"])
        return time, self.entry.get("signal_number", float("inf")), self.position

    def adopt(self, entry: Wire) -> None:
        self.entry = entry

    def remember(self, name: str, value: object) -> None:
        self.replay[name] = value

    def place(self, order: int) -> None:
        self.order = order

    def withdraw(self) -> None:
        self.order = None
        self.entry = {name: value for name, value in self.entry.items() if name not in ("order", "final")}

    def fail(self, error: BaseException) -> None:
        self.error = error

    def wake(self) -> None:
        self._is_woken = True
        if waker := self._waker:
            waker()

    def listen(self, waker: Callable[[], object]) -> None:
        self._waker = waker
        if self._is_woken:
            waker()

    def stop_listening(self) -> None:
        self._waker = None
        self._is_woken = False


@dataclass(slots=True)
class Park:
    """Blocks until any thread wakes the call. That can be spurious, so the caller checks its condition again."""

    call: Call
    timeout: float | None = None

    def run(self) -> None:
        woken = threading.Event()
        self.call.listen(woken.set)
        woken.wait(self.timeout)
        self.call.stop_listening()

    async def arun(self) -> None:
        loop = asyncio.get_running_loop()
        woken = loop.create_future()

        def wake() -> None:
            if asyncio._get_running_loop() is not loop:
                # The loop may have closed meanwhile.
                with suppress(RuntimeError):
                    loop.call_soon_threadsafe(wake)
            elif not woken.done():
                woken.set_result(None)

        timer = None if self.timeout is None else call_later(loop, self.timeout, wake)
        self.call.listen(wake)
        try:
            await woken
        finally:
            self.call.stop_listening()
            if timer:
                timer.cancel()


@dataclass(slots=True)
class StepCall:
    """Calls the function of a step, with `current_step()` set."""

    step: StepContext
    identity: str
    try_number: int
    function: Callable[[], object]

    def run(self) -> object:
        token = running_step.set(self.step)
        try_token = running_try.set(StepTry(self.step.job_id, self.identity, self.try_number))
        try:
            return self.function()
        finally:
            running_try.reset(try_token)
            running_step.reset(token)

    async def arun(self) -> object:
        token = running_step.set(self.step)
        try_token = running_try.set(StepTry(self.step.job_id, self.identity, self.try_number))
        try:
            result = self.function()
            return await result if inspect.isawaitable(result) else result
        finally:
            running_try.reset(try_token)
            running_step.reset(token)
