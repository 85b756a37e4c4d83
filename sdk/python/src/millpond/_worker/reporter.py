"""The progress and logs of one attempt. Each report is a write, so a job sends at most two a second."""

import asyncio
import functools
from collections import deque
from contextlib import suppress
from typing import Any

from .._errors import MillpondError
from .._http.connection import is_transient, is_worker_outage
from .._records import Wire
from .link import Link
from .settings import logger

_INTERVAL = 0.5
_LINES_MAX = 1000
# How often the last report may fail while the server accepts a heartbeat.
_LONE_FAILURES_MAX = 8
_CHARACTERS_MAX = 64 << 10


class Reporter:
    def __init__(self, link: Link, queue: str, fence: Wire) -> None:
        self._link = link
        self._path = f"/jobQueues/{queue}"
        self._fence = fence
        self._fields: Wire = {}
        self._lines: deque[str] = deque()
        self._characters = 0
        self._number = 0
        self._refused = False
        self._lone_failures = 0
        self._flush_count = 0
        self._ending = asyncio.Event()
        self._idle = asyncio.Event()
        self._idle.set()

    def add(self, kind: str, value: Any) -> None:
        if self._refused:
            return
        if kind == "progress":
            self._fields["progress"] = value
        else:
            self._lines.append(value)
            self._characters += len(value)
            while len(self._lines) > _LINES_MAX or self._characters > _CHARACTERS_MAX:
                self._characters -= len(self._lines.popleft())
                self._fields["dropped_count"] = self._fields.get("dropped_count", 0) + 1
        if self._idle.is_set():
            self._idle.clear()
            self._link.spawn(self._send_all())

    async def flush(self) -> None:
        self._flush_count += 1
        self._ending.set()
        await self._idle.wait()
        self._flush_count -= 1
        # A task can go on after its transaction has rolled back.
        if not self._flush_count:
            self._ending.clear()

    async def _send_all(self) -> None:
        while (self._fields or self._lines) and not self._refused:
            self._number += 1
            body = self._fence | self._fields | {"logs": list(self._lines), "number": self._number}
            self._fields, self._lines, self._characters = {}, deque(), 0
            try:
                await self._link.persist(functools.partial(self._send, body))
            except MillpondError as error:
                self._give_up(error)
            with suppress(TimeoutError):
                async with asyncio.timeout(_INTERVAL):
                    await self._ending.wait()
        self._idle.set()

    async def _send(self, body: Wire) -> None:
        try:
            await self._link.post(f"{self._path}:report", body)
        except MillpondError as error:
            # A full store refuses reports but accepts the settlement, which waits for this.
            may_pass = is_worker_outage(error) if error.code == "unexpected_response" else is_transient(error)
            if may_pass and not await self._delays_settlement():
                raise
            self._give_up(error)

    def _give_up(self, error: MillpondError) -> None:
        self._refused = True
        logger.warning("dropped the progress and logs of job %s: %s", self._fence["id"], error)

    async def _delays_settlement(self) -> bool:
        """Returns whether a report keeps failing although the settlement, which waits for it, could be stored."""
        if not self._ending.is_set():
            return False
        try:
            await self._link.post(f"{self._path}:touch", {"jobs": [self._fence]})
        except MillpondError as error:
            if is_worker_outage(error):
                return False
        self._lone_failures += 1
        return self._lone_failures >= _LONE_FAILURES_MAX
