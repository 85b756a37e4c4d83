"""Refuses a call from a place that a later run could not repeat, or whose effects a suspension would undo."""

import asyncio
import sys
import threading

from ..call import StepKey, current_task
from ..gate import Gate
from ..lanes import Lane, LoopLane
from ..timeouts import is_inside_timeout
from .departure import label


class Places:
    def __init__(self, gate: Gate) -> None:
        self._gate = gate
        self.note_begin()

    def note_begin(self) -> None:
        self._thread = threading.get_ident()
        # A test case, middleware or the caller of an inline job has opened these.
        self._outer_blocks = _atomic_blocks()

    def check(self, lane: Lane, key: StepKey) -> None:
        coroutine = self._gate.attempt.coroutine
        is_own = coroutine.get_loop() is asyncio._get_running_loop() if coroutine else self._is_own_thread
        if not is_own:
            self._gate.fail(
                f"{label(key)} is called from a second thread, whose order no later run can repeat; run steps in "
                "parallel with asyncio, and start threads inside a step",
                key.name,
            )
        if isinstance(lane, LoopLane) and (task := current_task()) and is_inside_timeout(lane.branches, task):
            self._gate.fail(
                f"{label(key)} is inside an asyncio timeout, which starts again in each run; put the timeout inside "
                "the step, pass `timeout=` to a wait or call, or use job.race() with a sleep",
                key.name,
            )
        if self._is_own_thread and _atomic_blocks() > self._outer_blocks:
            self._gate.fail(
                f"{label(key)} is inside atomic(), whose rollback would undo the writes of stored steps; open the "
                "transaction inside the step",
                key.name,
            )

    @property
    def _is_own_thread(self) -> bool:
        return threading.get_ident() == self._thread


def _atomic_blocks() -> int:
    """Returns the number of this thread's open blocks. Django is optional."""
    if "django.db" not in sys.modules or not sys.modules["django.conf"].settings.configured:
        return 0
    return sum(len(each.atomic_blocks) for each in sys.modules["django.db"].connections.all(initialized_only=True))
