"""The supervisor's requests, which go on through an outage of any length."""

import asyncio
import os
import socket
import uuid
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from .._clock import now
from .._errors import MillpondError
from .._http.connection import PROBE_INTERVAL, RETRY_INTERVAL, TRY_TIMEOUT, Connection, is_outage, is_worker_outage
from .._http.retry import Retries
from .._operation import Operation, arun
from .._records import Wire
from .._wire.json import encode
from .settings import logger
from .streak import Streak

T = TypeVar("T")

_HOST_LENGTH_MAX = 63
_BYTES_PER_SECOND_MIN = 100_000
# A takeover by another server is not worth a warning.
_WARN_AFTER = 2.0
_WARNING_INTERVAL = 30.0
_STEP_REPORTS_MAX = 4


class Link:
    def __init__(self, server: Connection) -> None:
        host = socket.gethostname()[:_HOST_LENGTH_MAX] or "unknown"
        self.worker = {"id": str(uuid.uuid4()), "host": host, "process_id": os.getpid()}
        self.crash: BaseException | None = None
        """An unexpected error, which ends the supervisor: it must not go on without fetches or heartbeats."""
        self.outage = Streak()
        self.posted_at = now()
        """When the latest fetch, watch, heartbeat or settlement was tried."""
        self.step_reports = asyncio.Semaphore(_STEP_REPORTS_MAX)
        """Bounds the reports of running steps. Those of jobs that start together would each open a connection."""
        self._server = server
        self._tasks: set[asyncio.Task[None]] = set()
        self._warn_at: float | None = None
        self._has_warned = False
        self._polls_until = 0.0

    @property
    def has_watches(self) -> bool:
        """Whether the server is assumed to have watches and numbered fetches."""
        return now() >= self._polls_until

    @property
    def lacks_workflows(self) -> bool:
        return self._server.newer_fields.lacks("workflows")

    def fall_back_to_polling(self) -> None:
        self._polls_until = now() + PROBE_INTERVAL

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._on_done)

    async def post(self, path: str, body: Wire, timeout: float = TRY_TIMEOUT, *, wait: float = 0) -> Any:
        """Makes one try."""

        def request(known: Wire) -> Operation[Any]:
            content = encode(known)
            deadline = now() + timeout + len(content) // _BYTES_PER_SECOND_MIN
            return self._server.request("POST", path, content, deadline=deadline, wait=wait, retry=False)

        self.posted_at = now()
        try:
            response = await arun(self._server.newer_fields.send(body, request))
        except MillpondError as error:
            if is_worker_outage(error):
                self.note_outage(error)
            raise
        # A watch can succeed while the database is down.
        if not wait:
            self.outage.clear()
            if self._has_warned:
                logger.warning("the server responds again")
            self._warn_at, self._has_warned = None, False
        return response

    async def get(self, path: str) -> Any:
        """Makes one try."""
        return await arun(self._server.request("GET", path, retry=False))

    async def persist(self, request: Callable[[], Coroutine[Any, Any, T]], *, at_start: bool = False) -> T:
        """Repeats a request until it succeeds or fails for good. At the start, a 404 page means a wrong URL."""
        retries = Retries(self._probe)
        while True:
            try:
                return await request()
            except MillpondError as error:
                if not (is_outage(error) if at_start else await arun(retries.may_pass(error))):
                    raise
                self.note_outage(error)
            await asyncio.sleep(RETRY_INTERVAL)

    async def find_outage(self) -> MillpondError | None:
        """Tries the server for a few seconds, which covers a takeover."""
        try:
            await arun(self._server.request("GET", "/jobQueues?page_size=1", deadline=now() + TRY_TIMEOUT))
        except MillpondError as error:
            return error if is_outage(error) else None
        return None

    def note_outage(self, error: MillpondError) -> None:
        self.outage.add(str(error))
        if self._warn_at is None:
            self._warn_at = now() + _WARN_AFTER
        elif now() >= self._warn_at:
            logger.warning("%s; still trying", error)
            self._warn_at, self._has_warned = now() + _WARNING_INTERVAL, True

    async def close(self) -> None:
        while self._tasks:
            for task in self._tasks:
                task.cancel()
            await asyncio.wait(self._tasks)

    def _probe(self) -> Operation[object]:
        # The worker has started with this request, so a proxy has no rule against it.
        return self._server.request("GET", "/jobQueues?page_size=1", deadline=now() + TRY_TIMEOUT, retry=False)

    def _on_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled():
            self.crash = self.crash or task.exception()
