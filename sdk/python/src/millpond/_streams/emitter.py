"""The chunks of one run. Each is stored before any outcome that would keep a later run from emitting it again."""

import asyncio
import concurrent.futures
import threading
from collections.abc import Callable
from dataclasses import dataclass

from .._errors import MillpondError, invalid_field
from .._operation import Operation
from .._records import Wire
from .._step_call import running_step, running_try
from .._steps.journal import Journal
from .._warnings import warn_once
from .._wire.json import copy_json, encode

_CHUNK_BYTES_MAX = 64 << 10
_CANCELLATION_CHECK_INTERVAL = 0.5

_counting = threading.Lock()


class Emitter:
    def __init__(self, job_id: str, report: Callable[[str, object], object]) -> None:
        self._job_id = job_id
        self._report = report
        self._emitted_count = 0
        self._stored_count = 0
        self._is_completing = False

    def note_completion(self) -> None:
        """Makes later chunks warn. They are still sent, because the transaction may roll back."""
        self._is_completing = True

    def emit(self, value: object, journal: Journal | None) -> None:
        chunk: Wire = {"data": copy_json("chunk", value, repair=True)}
        if len(encode(chunk["data"])) > _CHUNK_BYTES_MAX:
            raise invalid_field("chunk", value, f"JSON of at most {_CHUNK_BYTES_MAX} bytes")
        step = running_step.get()
        step_try = running_try.get()
        if step and step_try and step.job_id == self._job_id:
            chunk["step"] = {"name": step.name, "occurrence": step.occurrence, "try": step_try.number}
        elif journal and journal.is_replaying:
            # The stream has kept this chunk from an earlier run.
            return
        elif journal:
            chunk["after"] = journal.received_order
        if self._is_completing:
            warn_once(
                f"job {self._job_id} called emit() after complete(), and a finished job takes no chunks; "
                "emit before complete()"
            )
        self._report("chunk", chunk)
        with _counting:
            self._emitted_count += 1

    def flush(self, is_cancelled: Callable[[], bool]) -> Operation[None]:
        """Waits until the worker has stored the chunks so far, through an outage."""
        count = self._emitted_count
        if count == self._stored_count:
            return
        stored = self._report("flush", None)
        while isinstance(stored, concurrent.futures.Future) and not (yield _IsDoneSoon(stored)):
            if is_cancelled():
                raise MillpondError("lease_lost", "the attempt ended before its chunks were stored", value=self._job_id)
        self._stored_count = count


@dataclass(slots=True)
class _IsDoneSoon:
    future: concurrent.futures.Future[None]

    def run(self) -> bool:
        concurrent.futures.wait([self.future], _CANCELLATION_CHECK_INTERVAL)
        return self.future.done()

    async def arun(self) -> bool:
        await asyncio.wait([asyncio.wrap_future(self.future)], timeout=_CANCELLATION_CHECK_INTERVAL)
        return self.future.done()
