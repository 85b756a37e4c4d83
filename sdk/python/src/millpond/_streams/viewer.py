"""One viewer's place in a job's events. It advances only with the events that it returns, so any poll can be repeated."""

import math
import re

from .._client import Client
from .._clock import now
from .._errors import MillpondError, invalid_field
from .._http.connection import RETRY_INTERVAL, is_outage, is_worker_outage, retry_pause
from .._operation import Operation, Sleep
from .._options import given
from .._records import Wire
from .._stores.steps import lacks_route
from .polls import NextNews, poll

_CURSOR = re.compile("[!-~]{1,1024}")
_INLINE_CURSOR = re.compile("inline-([0-9]{1,9})")
_BUSY_FOR = 2.0
_RETRY_DELAY_MAX = 2.0


class Viewer:
    def __init__(self, client: Client, queue: str, id: str, after: str | None) -> None:
        if after and not (isinstance(after, str) and _CURSOR.fullmatch(after)):
            raise invalid_field("after", after, "the id of an event")
        self.is_done = False
        self._client = client
        inline = _INLINE_CURSOR.fullmatch(after or "") if client.is_inline else None
        self._inline_seen_count = int(inline[1]) if inline else 0
        self._job = given(queue=queue, id=id, after=None if inline else after or None)
        self._busy_until = 0.0
        self._retry_delay = RETRY_INTERVAL
        # At first, a proxy's 404 page means a wrong URL. Later, it means a deploy.
        self._may_pass = is_outage

    def read_now(self) -> Operation[list[Wire]]:
        """Returns the events so far, or none in an outage. It is for a browser, which an error would stop for good."""
        self._may_pass = is_worker_outage
        try:
            news = yield from poll(self._client.connection, [self._job], 0)
        except MillpondError as error:
            self._raise_unless_outage(error)
            return []
        return self._advance(news.get(0, {}))

    def read(self, end: float = math.inf) -> Operation[list[Wire]]:
        """Waits for the next events. Returns none after a while without any, also in an outage."""
        try:
            news = yield NextNews(self._client.connection, self._job, self._busy_until, end)
        except MillpondError as error:
            self._raise_unless_outage(error)
            yield Sleep(min(max(self._retry_delay, retry_pause(error)), end - now()))
            self._retry_delay = min(self._retry_delay * 2, _RETRY_DELAY_MAX)
            return []
        self._retry_delay = RETRY_INTERVAL
        self._may_pass = is_worker_outage
        return self._advance(news)

    def _raise_unless_outage(self, error: MillpondError) -> None:
        if lacks_route(error):
            message = f"following a job needs a newer Millpond server; upgrade it ({error})"
            raise MillpondError(error.code, message, status=error.status) from None
        if not self._may_pass(error):
            raise error

    def _advance(self, news: Wire) -> list[Wire]:
        if error := news.get("error"):
            if error["code"] == "invalid_field":
                raise MillpondError(error["code"], error["detail"], status=400, field="after")
            status = {"job_not_found": 404, "credential_scope": 403}.get(error["code"])
            raise MillpondError(error["code"], error["detail"], status=status, value=self._job["id"])
        self.is_done = news.get("done", False)
        events: list[Wire] = news.get("events", [])
        if not events:
            return events
        if "after" in self._job and any(event["type"] in ("chunk", "progress") for event in events):
            self._busy_until = now() + _BUSY_FOR
        self._job = self._job | {"after": events[-1]["id"]}
        if events[-1]["type"] == "result":
            events = [*events[:-1], *self._inline_chunks(), events[-1]]
        return [self._client.coder.decode_fields(event, "data", "progress", "output") for event in events]

    def _inline_chunks(self) -> list[Wire]:
        stream = self._client.inline_streams.get(self._job["id"])
        events = [
            _inline_event(chunk) | {"id": f"inline-{number}", "source": "inline"}
            for number, chunk in enumerate(stream.chunks if stream else [], 1)
        ]
        return events[self._inline_seen_count :]


def _inline_event(chunk: Wire) -> Wire:
    if "dropped" in chunk:
        return {"type": "gap", "reason": "dropped"}
    return {"type": "chunk", "data": chunk["data"], "run": chunk["run"]} | given(step=chunk.get("step", {}).get("name"))
