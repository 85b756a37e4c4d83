"""An attempt's progress, logs, chunks and running steps. A report is a write, so only chunks cause over two a second."""

import asyncio
import functools
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

from .._attempt.state import add_warning
from .._clock import now
from .._errors import MillpondError
from .._http.connection import is_transient, is_worker_outage
from .._options import duration
from .._records import Wire
from .._streams.buffer import PAGE_CHUNKS_MAX, ChunkBuffer, gaps_for
from .._warnings import warn_once
from .link import Link
from .settings import logger

_INTERVAL = 0.5
_CHUNK_INTERVAL = 0.05
_LINES_MAX = 1000
# How often a report that delays a settlement may fail, while the server responds to heartbeats, before it is dropped.
_LONE_FAILURES_MAX = 8
# How many of those failures may be slow if it has no chunks. Progress and logs are not worth a long wait for the result.
_SLOW_FAILURES_MAX = 2
_SLOW_TRY = 1.0
_CHARACTERS_MAX = 64 << 10


class Reporter:
    def __init__(self, link: Link, queue: str, fence: Wire) -> None:
        self.has_emitted = False
        self._link = link
        self._path = f"/jobQueues/{queue}"
        self._fence = fence
        self._fields: Wire = {}
        self._lines: deque[str] = deque()
        self._characters = 0
        self._chunks = ChunkBuffer()
        self._steps: list[Any] = []
        """The name, occurrence and start of each running step. No flush waits for them."""
        self._has_unsent_steps = False
        self._turn: asyncio.Task[bool] | None = None
        self._has_streams = True
        self._is_stream_full = False
        self._unsent_gaps: list[Wire] = []
        self._number = 0
        self._refused = False
        self._lone_failures = 0
        self._slow_failures = 0
        self._flush_count = 0
        self._ending = asyncio.Event()
        self._urgent = asyncio.Event()
        self._is_sending = False
        self._stored = asyncio.Event()
        """Set once all that has been added so far is stored or dropped."""
        self._stored.set()

    @property
    def _has_unsent(self) -> bool:
        return bool(self._fields or self._lines or self._chunks)

    def _takes(self, chunk: Wire) -> bool:
        return self._has_streams and (not self._is_stream_full or "discard" in chunk)

    def add(self, kind: str, value: Any) -> None:
        if kind == "running_steps":
            return self._set_steps(value)
        is_accepted = self._takes(value) if kind == "chunk" else not self._refused
        if not is_accepted:
            return
        if not self._has_unsent:
            self._stored = asyncio.Event()
        if kind == "chunk":
            self.has_emitted = True
            self._chunks.add(value)
            self._urgent.set()
        elif kind == "progress":
            self._fields["progress"] = value
        else:
            line = add_warning(self._fields, value) if kind == "warning" else value
            self._lines.append(line)
            self._characters += len(line)
            while len(self._lines) > _LINES_MAX or self._characters > _CHARACTERS_MAX:
                self._characters -= len(self._lines.popleft())
                self._fields["dropped_count"] = self._fields.get("dropped_count", 0) + 1
        if self._turn:
            self._turn.cancel()
        self._start_sending()

    def drop_steps(self) -> None:
        """Saves their report and its retries, because the end of the lease clears them."""
        self._steps = []
        self._has_unsent_steps = False

    def _set_steps(self, steps: list[Any]) -> None:
        if steps != self._steps:
            self._steps = steps
            self._has_unsent_steps = True
            self._start_sending()

    def _start_sending(self) -> None:
        if not self._is_sending:
            self._is_sending = True
            self._link.spawn(self._send_all())

    async def flush(self) -> None:
        """Does not wait for later additions, because another branch of the task can go on emitting."""
        if self._unsent_gaps and self._stored.is_set():
            self.add("chunk", self._unsent_gaps.pop())
        self._flush_count += 1
        self._ending.set()
        self._urgent.set()
        await self._stored.wait()
        self._flush_count -= 1
        # A flush need not be the last: a task goes on after a step, or after its transaction has rolled back.
        if not self._flush_count:
            self._ending.clear()

    async def _send_all(self) -> None:
        while self._has_unsent or self._has_unsent_steps:
            async with self._in_turn():
                stored = self._stored
                has_overflowed = self._chunks.has_overflowed
                reports = self._take_reports()
                for report in reports:
                    await self._store(report)
            # If the buffered chunks have filled the stream, the rest would have been dropped anyway.
            if has_overflowed and self._has_streams and not self._is_stream_full:
                self._warn_of_gap("its buffer is full")
            stored.set()
            if "chunks" in reports[0]:
                await _wait(self._ending, _CHUNK_INTERVAL)
            await _wait(self._urgent, _INTERVAL)
        self._is_sending = False

    @asynccontextmanager
    async def _in_turn(self) -> AsyncIterator[None]:
        """Lets a report of running steps alone wait for those of other jobs, until the task adds something to it."""
        if self._has_unsent:
            yield
            return
        turn = asyncio.create_task(self._link.step_reports.acquire())
        self._turn = turn
        try:
            await asyncio.wait([turn])
            yield
        finally:
            if not turn.cancel() and not turn.cancelled():
                self._link.step_reports.release()

    def _take_reports(self) -> list[Wire]:
        reports: list[Wire] = [{"chunks": page} for page in self._chunks.take()] or [{}]
        reports[-1] |= self._fields | {"logs": list(self._lines)}
        if self._has_unsent_steps:
            self._has_unsent_steps = False
            reports[-1]["running_steps"] = self._steps
        self._fields = {}
        self._lines.clear()
        self._characters = 0
        self._urgent.clear()
        return reports

    async def _store(self, report: Wire) -> None:
        """Repeats a refused report with gaps for its chunks, and then without, to save its progress and logs."""
        page = report.pop("chunks", [])
        if page and len(self._unsent_gaps) + len(page) > PAGE_CHUNKS_MAX:
            await self._store({})
        self._number += 1
        room = PAGE_CHUNKS_MAX - len(page)
        chunks = list(filter(self._takes, self._unsent_gaps[:room] + page))
        del self._unsent_gaps[:room]
        if chunks:
            if not (refusal := await self._persist(report | {"chunks": chunks})):
                return
            if refusal.code == "unknown_field":
                self._has_streams = False
                warn_once("emit() needs a newer Millpond server, so chunks are dropped; upgrade it")
            else:
                self._warn_of_gap(f"{refusal.code}, status {refusal.status}")
                gaps = gaps_for(chunks)
                if not await self._persist(report | {"chunks": gaps}):
                    return
                self._unsent_gaps = gaps_for(gaps + self._unsent_gaps)
        if "progress" in report or any(value for name, value in report.items() if name != "running_steps"):
            await self._store_without_chunks(report)
        elif "running_steps" in report:
            await self._store_steps(report)

    async def _store_steps(self, report: Wire) -> None:
        """Gives up once they have changed. A refusal loses nothing that a user has reported."""
        body = self._fence | report | {"number": self._number}

        async def send() -> None:
            if report["running_steps"] is self._steps:
                await self._send(body)

        with suppress(MillpondError):
            await self._link.persist(send)

    async def _store_without_chunks(self, report: Wire) -> None:
        if not self._refused and (refusal := await self._persist(report)):
            self._refused = True
            logger.warning("dropped the progress and logs of job %s: %s", self._fence["id"], refusal)

    async def _persist(self, report: Wire) -> MillpondError | None:
        try:
            body = self._fence | report | {"number": self._number}
            return await self._link.persist(functools.partial(self._send, body))
        except MillpondError as error:
            return error

    async def _send(self, body: Wire) -> MillpondError | None:
        """Returns a refusal, and raises an error that is worth another try."""
        started = now()
        if "running_steps" in body:
            steps = [
                {"name": name, "occurrence": occurrence, "elapsed": duration(started - start)}
                for name, occurrence, start in body["running_steps"]
            ]
            body = body | {"running_steps": steps}
        try:
            reply = await self._link.post(f"{self._path}:report", body)
        except MillpondError as error:
            # A full store refuses reports but accepts settlements, so retries must not delay the settlement for ever.
            is_patient = "chunks" in body or error.code == "unexpected_response"
            may_pass = is_worker_outage(error) if is_patient else is_transient(error)
            is_too_slow = "chunks" not in body and now() - started >= _SLOW_TRY
            if may_pass and not await self._delays_settlement(is_too_slow=is_too_slow):
                raise
            return error
        self._refused = False
        self._lone_failures = 0
        self._slow_failures = 0
        if reply.get("stream_full") and not self._is_stream_full:
            self._is_stream_full = True
            logger.warning("the stream of job %s is full, so its further chunks are dropped", self._fence["id"])
        return None

    def _warn_of_gap(self, reason: str) -> None:
        warn_once(f"dropped chunks of job {self._fence['id']}: {reason}")

    async def _delays_settlement(self, *, is_too_slow: bool) -> bool:
        """Returns whether a report keeps failing although the settlement, which waits for it, could be stored."""
        if not self._ending.is_set():
            return False
        try:
            await self._link.post(f"{self._path}:touch", {"jobs": [self._fence]})
        except MillpondError as error:
            if is_worker_outage(error):
                return False
        self._lone_failures += 1
        if is_too_slow:
            self._slow_failures += 1
            if self._slow_failures >= _SLOW_FAILURES_MAX:
                return True
        return self._lone_failures >= _LONE_FAILURES_MAX


async def _wait(event: asyncio.Event, seconds: float) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()
