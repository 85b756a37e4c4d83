"""Wakes a run that stays when one of its pending steps ends on the server.

The response is only a reason to poll, so it cannot change the order of outcomes, and a failure costs only time.
"""

import threading
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from typing import NamedTuple, TypeAlias

from .._clock import now
from .._errors import MillpondError
from .._operation import run
from .._records import Wire
from .._stores.steps import ServerSteps
from .call import Call
from .wait_places import process_places

_STEPS_MAX = 100
_PAUSE = 1.0

_Try: TypeAlias = tuple[int, int | None]
"""The number of a step and its tries, because a step with retries is pending once for each."""


class _Wait(NamedTuple):
    tries: frozenset[_Try]
    start_time: float


class Alarm:
    """Its caller holds the run's lock, and `wake` is called with it."""

    def __init__(self, store: ServerSteps, lock: AbstractContextManager[object], wake: Callable[[], None]) -> None:
        self._store = store
        self._lock = lock
        self._wake = wake
        self._places = process_places()
        self._in_flight: _Wait | None = None
        self._returned: _Wait | None = None

    @property
    def is_available(self) -> bool:
        return self._store.can_wait and self._places.has_place_for(self)

    def covers(self, calls: list[Call]) -> bool:
        return self._in_flight is not None and self._in_flight.tries >= _tries(calls)

    def set(self, pending: list[Call]) -> None:
        """Sends a wait unless one covers these calls. The server then ends the previous one."""
        calls = pending[:_STEPS_MAX]
        may_send = self.is_available and self._places.may_send(self)
        if not calls or not may_send or self.covers(calls) or self._is_pausing(pending):
            return
        wait = _Wait(_tries(calls), now())
        items = [call.key._asdict() | {"number": call.entry["number"]} for call in calls]
        # Unlike a task, a thread needs no running loop and no cancellation: the request ends with the lease.
        thread = threading.Thread(target=self._send, args=(wait, items), name="millpond-step-wait", daemon=True)
        # A process that can start no thread polls.
        with suppress(RuntimeError):
            thread.start()
            self._in_flight = wait

    def _is_pausing(self, pending: list[Call]) -> bool:
        """Returns whether the last wait has returned early although none of its steps has ended."""
        last = self._returned
        return last is not None and now() < last.start_time + _PAUSE and last.tries <= _tries(pending)

    def _send(self, wait: _Wait, items: list[Wire]) -> None:
        try:
            # This thread takes the place, because a timeout can interrupt the task's thread at any line.
            # The poll that follows reports any error that lasts.
            with self._places.request(self) as may_send, suppress(MillpondError):
                if may_send:
                    run(self._store.wait(items))
        finally:
            with self._lock:
                if self._in_flight is wait:
                    self._in_flight = None
                    self._returned = wait
                    self._wake()


def _tries(calls: list[Call]) -> frozenset[_Try]:
    return frozenset((call.entry["number"], call.entry.get("tries")) for call in calls)
