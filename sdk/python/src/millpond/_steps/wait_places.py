"""Bounds the step waits of a process. Each holds a thread and a connection, whose descriptor a task could need."""

import os
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

_JOBS_MAX = 32
_REQUESTS_PER_JOB_MAX = 2
"""A wait and the one that it replaces, which the server ends when the new one arrives."""


class WaitPlaces:
    """A job has a place until the last of its requests has ended."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._requests: Counter[object] = Counter()

    def has_place_for(self, job: object) -> bool:
        return job in self._requests or len(self._requests) < _JOBS_MAX

    def may_send(self, job: object) -> bool:
        return self.has_place_for(job) and self._requests[job] < _REQUESTS_PER_JOB_MAX

    @contextmanager
    def request(self, job: object) -> Iterator[bool]:
        """Yields whether the job may send one, and counts it until the block ends."""
        with self._lock:
            may_send = self.may_send(job)
            if may_send:
                self._requests[job] += 1
        try:
            yield may_send
        finally:
            if may_send:
                with self._lock:
                    self._requests -= Counter([job])


_by_process: dict[int, WaitPlaces] = {}
"""By process ID, because a fork has none of the threads that would free its parent's places."""


def process_places() -> WaitPlaces:
    return _by_process.setdefault(os.getpid(), WaitPlaces())
