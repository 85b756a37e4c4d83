"""The long polls of viewers. Those on one event loop share them, and a thread has its own.

A viewer is in a poll only while it waits, so a slow one holds at most one response. Busy jobs are polled apart from idle
ones, which each of their chunks would otherwise send again.
"""

import asyncio
from contextvars import Context
from dataclasses import dataclass, field
from weakref import WeakValueDictionary

from .._clock import now
from .._errors import MillpondError
from .._http.connection import JOBS_PER_REQUEST, RETRY_INTERVAL, TRY_TIMEOUT, Connection
from .._operation import Operation, Sleep, arun, run
from .._options import duration
from .._records import Wire

# A viewer returns after this long without news, so that its response can send a keep-alive comment.
_LONG_WAIT = 12.0
# A poll cannot take on more jobs, so small ones end early and are merged.
_SHORT_WAIT = 1.0
_SMALL_POLL_JOBS_MAX = 100
_SMALL_LONG_POLLS_MAX = 4
# Each poll in flight delays the next, which bounds their number.
_DELAY_PER_POLL = 0.004
_DELAY_MAX = 0.05


def poll(server: Connection, jobs: list[Wire], wait: float) -> Operation[dict[int, Wire]]:
    """Makes one try, and returns the news by the job's index."""
    sent_at = now()
    body = {"jobs": jobs, "wait": duration(wait)}
    reply = yield from server.request(
        "POST", "/jobs:follow", body, deadline=sent_at + TRY_TIMEOUT, wait=wait, retry=False
    )
    if wait and not reply["jobs"]:
        # A server that is shutting down or short of connections returns at once.
        yield Sleep(sent_at + RETRY_INTERVAL - now())
    return {news["index"]: news for news in reply["jobs"]}


@dataclass(slots=True)
class NextNews:
    """Waits for a job's part of a response. It is empty if nothing has happened for a while."""

    server: Connection
    job: Wire
    busy_until: float
    end: float
    """When a thread stops waiting. A task is cancelled instead, because its poll is shared."""

    def run(self) -> Wire:
        wait = min(max(self.end - now(), 0), _LONG_WAIT)
        return run(poll(self.server, [self.job], wait)).get(0, {})

    async def arun(self) -> Wire:
        key = (self.server, asyncio.get_running_loop())
        polls = _shared.get(key) or _shared.setdefault(key, _SharedPolls(*key))
        waiter = _Waiter(self.job, self.busy_until)
        polls.add(waiter)
        return await waiter.news


@dataclass(slots=True)
class _Waiter:
    job: Wire
    busy_until: float
    since: float = field(default_factory=now)
    news: asyncio.Future[Wire] = field(default_factory=asyncio.Future)


class _SharedPolls:
    def __init__(self, server: Connection, loop: asyncio.AbstractEventLoop) -> None:
        self._server = server
        self._loop = loop
        self._unsent: list[_Waiter] = []
        self._waits: dict[asyncio.Task[None], float] = {}
        """The polls in flight."""

    def add(self, waiter: _Waiter) -> None:
        if not self._unsent:
            delay = min(_DELAY_PER_POLL * (1 + self._count(_SHORT_WAIT)), _DELAY_MAX)
            # A shared poll is no part of the trace or job of its first viewer.
            self._loop.call_later(delay, self._send, context=Context())
        self._unsent.append(waiter)

    def _count(self, wait: float) -> int:
        return list(self._waits.values()).count(wait)

    def _send(self) -> None:
        moment = now()
        waiting = _unanswered(self._unsent)
        self._unsent = []
        for is_busy in (True, False):
            alike = [waiter for waiter in waiting if (moment < waiter.busy_until) == is_busy]
            for start in range(0, len(alike), JOBS_PER_REQUEST):
                group = alike[start : start + JOBS_PER_REQUEST]
                may_last = len(group) > _SMALL_POLL_JOBS_MAX or self._count(_LONG_WAIT) < _SMALL_LONG_POLLS_MAX
                self._start(group, _LONG_WAIT if may_last and not is_busy else _SHORT_WAIT)

    def _start(self, group: list[_Waiter], wait: float) -> None:
        task = self._loop.create_task(self._poll(group, wait))
        self._waits[task] = wait
        remaining = {waiter.news for waiter in group}

        def on_leave(news: asyncio.Future[Wire]) -> None:
            remaining.remove(news)
            if not remaining:
                task.cancel()

        def on_end(_: object) -> None:
            del self._waits[task]
            for news in remaining:
                news.remove_done_callback(on_leave)

        task.add_done_callback(on_end)
        for news in remaining:
            news.add_done_callback(on_leave)

    async def _poll(self, group: list[_Waiter], wait: float) -> None:
        try:
            news = await arun(poll(self._server, [waiter.job for waiter in group], wait))
        except Exception as error:  # noqa: BLE001 - raised in the viewers
            self._fail(group, wait, error)
            return
        for index, waiter in enumerate(group):
            if waiter.news.done():
                continue
            if index in news or now() >= waiter.since + _LONG_WAIT:
                waiter.news.set_result(news.get(index, {}))
            else:
                self.add(waiter)

    def _fail(self, group: list[_Waiter], wait: float, error: Exception) -> None:
        if isinstance(error, MillpondError) and error.status in (400, 413) and len(group) > 1:
            # One viewer's queue, ID or cursor must not fail the others.
            self._start(group[::2], wait)
            self._start(group[1::2], wait)
            return
        for waiter in _unanswered(group):
            waiter.news.set_exception(error)


def _unanswered(waiters: list[_Waiter]) -> list[_Waiter]:
    return [waiter for waiter in waiters if not waiter.news.done()]


_shared: WeakValueDictionary[tuple[Connection, asyncio.AbstractEventLoop], _SharedPolls] = WeakValueDictionary()
