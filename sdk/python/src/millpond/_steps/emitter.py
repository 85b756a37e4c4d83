"""The chunks of one run. Each is stored before any outcome that would keep a later run from emitting it again."""

import asyncio
import concurrent.futures
import threading
from contextlib import ExitStack
from dataclasses import dataclass

from .._attempt.state import AttemptState
from .._errors import MillpondError
from .._operation import Operation
from .._records import Wire
from .._running import running
from .._step_call import running_step, running_try
from .._warnings import warn_once
from .call import StepKey
from .journal import Journal

_CHUNK_BYTES_MAX = 64 << 10
_CANCELLATION_CHECK_INTERVAL = 0.5

_counting = threading.Lock()


class Emitter:
    def __init__(self, attempt: AttemptState) -> None:
        self._attempt = attempt
        self._coder = attempt.client.coder
        self._job_id = attempt.id
        self._emitted_count = 0
        self._stored_count = 0
        self._is_completing = False
        self._has_warned = False
        self._running_steps: dict[StepKey, Wire] = {}
        self._discarded: list[Wire] = []

    def running(self, key: StepKey, try_number: int) -> ExitStack:
        """Surrounds the function of a step."""
        self._running_steps[key] = _origin(key, try_number)
        stack = ExitStack()
        stack.callback(self._running_steps.pop, key)
        return stack

    def discard(self, key: StepKey, try_number: int) -> None:
        """Removes the chunks of a step's try, including those that its threads go on to emit."""
        step = _origin(key, try_number)
        self._discarded.append(step)
        self._send({"step": step, "discard": True})

    def note_completion(self) -> None:
        """Makes later chunks warn. They are still sent, because the transaction may roll back."""
        self._is_completing = True

    def emit(self, value: object, journal: Journal | None) -> None:
        data = self._attempt.rules.types.copy_report("chunk", value, _CHUNK_BYTES_MAX)
        chunk: Wire = {}
        if step := self.calling_step():
            if step in self._discarded:
                return
            chunk["step"] = step
        elif journal:
            self._warn_if_parallel(journal)
            if journal.is_replaying:
                # The stream has kept this chunk from an earlier run.
                return
            chunk["after"] = journal.received_order
        if self._is_completing:
            warn_once(
                f"job {self._job_id} called emit() after complete(), and a finished job takes no chunks; "
                "emit before complete()"
            )
        self._send(self._coder.encode_or_drop("a chunk", data, _CHUNK_BYTES_MAX) | chunk)

    def _send(self, item: Wire) -> None:
        self._attempt.report("chunk", item)
        with _counting:
            self._emitted_count += 1

    def calling_step(self) -> Wire | None:
        step = running_step.get()
        step_try = running_try.get()
        if step and step_try and step.job_id == self._job_id:
            return {"name": step.name, "occurrence": step.occurrence, "try": step_try.number}
        # A new thread inherits no context. It works for the running step, if there is only one.
        steps = list(self._running_steps.values())
        return steps[0] if len(steps) == 1 and running.get(None) is None else None

    def _warn_if_parallel(self, journal: Journal) -> None:
        """A later run cannot tell how far one branch had come when the outcome of another was stored."""
        if self._has_warned or not (calls := list(journal.calls)):
            return
        self._has_warned = True
        warn_once(
            f"emit() was called outside a step while step {calls[0].name!r} was in flight, so a later run can repeat "
            "or lose the chunk; emit inside a step, and start its threads with asyncio.to_thread()"
        )

    def flush(self) -> Operation[None]:
        """Waits until the worker has stored the chunks so far, through an outage."""
        count = self._emitted_count
        if count == self._stored_count:
            return
        stored = self._attempt.report("flush", None)
        while isinstance(stored, concurrent.futures.Future) and not (yield _IsDoneSoon(stored)):
            if self._attempt.is_cancelled:
                raise MillpondError("lease_lost", "the attempt ended before its chunks were stored", value=self._job_id)
        self._stored_count = count


def _origin(key: StepKey, try_number: int) -> Wire:
    return {"name": key.name, "occurrence": key.occurrence, "try": try_number}


@dataclass(slots=True)
class _IsDoneSoon:
    future: concurrent.futures.Future[None]

    def run(self) -> bool:
        concurrent.futures.wait([self.future], _CANCELLATION_CHECK_INTERVAL)
        return self.future.done()

    async def arun(self) -> bool:
        await asyncio.wait([asyncio.wrap_future(self.future)], timeout=_CANCELLATION_CHECK_INTERVAL)
        return self.future.done()
