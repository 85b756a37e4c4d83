"""Streams jobs into a batch. Each has an ID, or a `repeat` from which the server derives one, so requests can be retried."""

import functools
import hashlib
import json
import threading
from collections.abc import AsyncIterable, AsyncIterator, Iterable, Iterator
from dataclasses import dataclass
from typing import Any, TypeAlias
from uuid import UUID, uuid5

from .._client import Client, linked_queues
from .._errors import MillpondError, invalid_field
from .._http.attempt import AttemptRequests
from .._http.connection import JOBS_PER_REQUEST
from .._integrations import tracing
from .._middleware import around_send
from .._operation import Operation
from .._records import Wire
from .._send import REQUEST_BYTES_MAX, PreparedJob, Sender, check_prepared, locate, with_id
from .._wire.json import encode

Members: TypeAlias = Iterable[PreparedJob[Any]] | AsyncIterable[PreparedJob[Any]]


class _Pages:
    """An effect that reads the jobs of the next request, and one more to learn whether that is the last."""

    def __init__(self, members: Members) -> None:
        if not isinstance(members, Iterable | AsyncIterable):
            raise invalid_field("members", members, "an iterable of prepared jobs")
        self.has_more = True
        self._source = aiter(members) if not isinstance(members, Iterable) else iter(members)
        self._page: list[PreparedJob[Any]] = []
        self._size = 0

    def run(self) -> list[PreparedJob[Any]]:
        if not isinstance(self._source, Iterator):
            raise invalid_field(
                "members", self._source, "an iterable that is not async, or the async form of this call"
            )
        for job in self._source:
            if full := self._append(job):
                return full
        self.has_more = False
        return self._page

    async def arun(self) -> list[PreparedJob[Any]]:
        if not isinstance(self._source, AsyncIterator):
            return self.run()
        async for job in self._source:
            if full := self._append(job):
                return full
        self.has_more = False
        return self._page

    def _append(self, job: PreparedJob[Any]) -> list[PreparedJob[Any]] | None:
        """Returns the previous page if the job starts a new one."""
        check_prepared(job)
        full, size = None, len(encode(job.fields))
        if len(self._page) == JOBS_PER_REQUEST or self._size + size > REQUEST_BYTES_MAX:
            full, self._page, self._size = self._page, [], 0
        self._page.append(job)
        self._size += size
        return full


class Repeats:
    """Numbers equal jobs, so that they get different IDs, and the same ones when their sender runs again."""

    def __init__(self, inline_member: str | None = None) -> None:
        self._inline_member = inline_member
        self._counts: dict[bytes, int] = {}
        self._lock = threading.Lock()

    def number(self, job: Wire) -> Wire:
        if job.get("id") is not None:
            return job
        # Jobs that are equal for the server must be equal here, or it would drop one as a duplicate.
        keys = [job.get("singleton_key"), job.get("dedup_key"), (job.get("group") or {}).get("id")]
        content = json.dumps([job["queue"], job.get("data"), [key or "" for key in keys]], sort_keys=True)
        digest = hashlib.blake2b(content.encode(), digest_size=12).digest()
        with self._lock:
            repeat = self._counts[digest] = self._counts.get(digest, -1) + 1
        if self._inline_member:
            # It has no lease, without which the server cannot tell its jobs from another member's.
            return job | {"id": str(uuid5(UUID(self._inline_member), f"{digest.hex()} {repeat}"))}
        return job | {"repeat": repeat}


@dataclass
class BatchSender:
    """One call that adds jobs. Until `id` is known, a request also creates the batch."""

    client: Client
    fields: Wire
    """What the next request has besides its jobs: those of a creation, or `member`."""
    repeats: Repeats | None
    id: str = ""
    requests: AttemptRequests | None = None
    """Set if a running member adds the jobs."""
    sent_count: int = 0

    def send(self, members: Members, *, seal: bool = False) -> Operation[None]:
        pages = _Pages(members)
        while pages.has_more:
            page = yield pages
            jobs = [(job.fields if self.repeats else with_id(job)) | {"queue": job.queue} for job in page]
            if not self.id:
                jobs.append(self.fields["final_job"])
            if jobs:
                results: list[Wire] = []
                send = functools.partial(self._send_page, results, seal and not pages.has_more)
                yield from around_send(self.client.hooks.send, [job["queue"] for job in jobs], jobs, send)
                yield from self.client.run_inline((each["queue"], each["id"]) for each in results if each["created"])

    def _send_page(self, results: list[Wire], seal: bool, jobs: list[Wire]) -> Operation[None]:
        """Takes the jobs as the middleware has left them."""
        if not self.id:
            *jobs, self.fields["final_job"] = jobs
        results += yield from self._send_or_split(list(map(self.repeats.number, jobs)) if self.repeats else jobs, seal)

    def _send_or_split(self, jobs: list[Wire], seal: bool) -> Operation[list[Wire]]:
        try:
            return (yield from self._post(jobs, seal))
        except MillpondError as error:
            if error.status != 413 or len(jobs) < 2:
                locate(error, self.sent_count)
                raise
        half = len(jobs) // 2
        first = yield from self._send_or_split(jobs[:half], False)
        return first + (yield from self._send_or_split(jobs[half:], seal))

    def _post(self, members: list[Wire], seal: bool) -> Operation[list[Wire]]:
        def body(traced: list[Wire]) -> Wire:
            final = {} if self.id else {"final_job": traced[-1]}
            return self.fields | final | {"jobs": traced[: len(members)], "seal": seal}

        path = f"/jobBatches/{self.id}:add" if self.id else "/jobBatches"
        jobs = members if self.id else [*members, self.fields["final_job"]]
        queues = list(dict.fromkeys(job["queue"] for job in jobs))
        with tracing.span(self.client, "send", queues[0] if len(queues) == 1 else None, jobs) as carrier:
            queues += [name for job in jobs for name in linked_queues(job)]

            def post() -> Operation[Any]:
                return Sender(self.client).post(path, body, jobs, carrier, queues)

            response = yield from (self.requests.persist(post) if self.requests else post())
        if not self.id:
            self.id, self.fields = response["batch"]["id"], {}
        self.sent_count += len(members)
        return list(response["results"])
