"""Streams jobs into a batch. Each has an ID, or a `repeat` from which the server derives one, so requests can be retried."""

import functools
import itertools
import json
import zlib
from collections.abc import AsyncIterable, AsyncIterator, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, TypeAlias

from ._declarations import linked_queues
from ._errors import MillpondError, invalid_field
from ._http.attempt import AttemptRequests
from ._http.connection import JOBS_PER_REQUEST
from ._integrations import tracing
from ._middleware import around_send
from ._operation import Operation
from ._records import BatchReport, SkippedJob, Wire
from ._send import REQUEST_BYTES_MAX, PreparedJob, Sender, check_prepared, locate, outgoing, with_id
from ._sending.repeats import Repeats, for_older_server, with_digest
from ._sending.sql import abort_transaction, require_transaction
from ._warnings import logger
from ._wire.json import encode

Members: TypeAlias = Iterable[PreparedJob[Any]] | AsyncIterable[PreparedJob[Any]]

SKIPPED_LISTED_MAX = 1000


def peek(members: Members) -> tuple[list[object], Members]:
    """Returns the first job unless they are async, and then all of them."""
    if not isinstance(members, Iterable):
        return [], members
    rest = iter(members)
    first = list(itertools.islice(rest, 1))
    return [*first], itertools.chain(first, rest)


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
        full = None
        size = len(encode(job.fields))
        if len(self._page) == JOBS_PER_REQUEST or self._size + size > REQUEST_BYTES_MAX:
            full = self._page
            self._page = []
            self._size = 0
        self._page.append(job)
        self._size += size
        return full


@dataclass
class BatchSender:
    """One call that adds jobs. Until `id` is known, a request also creates the batch."""

    sender: Sender
    fields: Wire
    """What the next request has besides its jobs: those of a creation, or `member`."""
    repeats: Repeats | None
    id: str = ""
    requests: AttemptRequests | None = None
    """Set if a running member adds the jobs."""
    sent_count: int = 0
    report: BatchReport = field(default_factory=lambda: BatchReport(skipped_count=0, skipped=[]))
    has_skipped_id: bool = False
    _held: list[bytes] = field(default_factory=list)
    """The requests that wait for the sender's transaction. They are compressed, because a batch has no size limit."""

    def send(self, members: Members, *, seal: bool = False) -> Operation[None]:
        """Holds the jobs until `release` if the sender has a transaction."""
        connection = self.sender.connection
        if connection is not None:
            yield from require_transaction(connection)
        try:
            yield from self._send_pages(members, seal)
        except BaseException as error:
            if connection is not None and self.sent_count and not isinstance(error, GeneratorExit):
                yield from abort_transaction(connection)
                logger.warning(
                    "the transaction is aborted, because it has only a part of the jobs of batch %s", self.id
                )
            raise

    def release(self, sender: Sender, id: str = "") -> Operation[None]:
        """Sends the held jobs, to the batch with this ID unless they create it. A repeat resumes at the failed request."""
        self.sender = sender
        self.id = self.id or id
        while self._held:
            yield from self._send_or_split(*json.loads(zlib.decompress(self._held[0])))
            del self._held[0]

    @property
    def has_held_jobs(self) -> bool:
        return bool(self._held)

    @property
    def _is_first_page(self) -> bool:
        """Whether the middleware has yet to see the final job."""
        return "final_job" in self.fields and not self._held

    @property
    def _may_use_sql(self) -> bool:
        return self.sender.connection is not None or self.sender.transaction is not None

    def _send_pages(self, members: Members, seal: bool) -> Operation[None]:
        client = self.sender.client
        can_change = client.middleware.send or client.coder.has_codec or self._may_use_sql
        pages = _Pages(members)
        while pages.has_more:
            page = yield pages
            jobs = [(job.fields if self.repeats else with_id(job)) | {"queue": job.queue} for job in page]
            offered = [job.fields | {"queue": job.queue} for job in page] if can_change else jobs
            if self._is_first_page:
                jobs.append(self.fields["final_job"])
            if jobs:
                results: list[Wire] = []
                send = functools.partial(self._send_page, results, seal and not pages.has_more, offered)
                yield from around_send(client.middleware.send, [job["queue"] for job in jobs], jobs, send)
                yield from client.run_inline((each["queue"], each["id"]) for each in results if each["created"])

    def warn_of_skipped(self) -> None:
        for first in self.report["skipped"][:1]:
            logger.warning(
                "batch %s has skipped %d of the jobs, and does not wait for them; the first, at index %d, conflicts "
                "with job %s in %s (%s)",
                self.id,
                self.report["skipped_count"],
                first["index"],
                first["existing_id"],
                first["queue"],
                first["reason"],
            )

    def _send_page(self, results: list[Wire], seal: bool, offered: list[Wire], jobs: list[Wire]) -> Operation[None]:
        """Takes the jobs as the middleware has left them."""
        jobs = self.sender.client.coder.encode_jobs(jobs)
        if self._is_first_page:
            *jobs, self.fields["final_job"] = jobs
        if self.sender.client.coder.has_codec:
            # A digest can confirm a guess at the payload, and an ID is enough to recognize a repeat.
            offered = [own | {"data": None} if own.get("id") else own for own in offered]
        jobs = [
            with_digest(own, job, is_sql=self._may_use_sql) if self.repeats or own.get("id") else job
            for own, job in zip(offered, jobs, strict=False)
        ]
        if self.repeats:
            is_inline = self.sender.client.is_inline
            jobs = [self.repeats.number(*pair, is_inline=is_inline) for pair in zip(offered, jobs, strict=False)]
        if self.sender.transaction:
            self._held.append(zlib.compress(encode([jobs, seal]), 1))
        else:
            results += yield from self._send_or_split(jobs, seal)

    def _send_or_split(self, jobs: list[Wire], seal: bool) -> Operation[list[Wire]]:
        try:
            return (yield from self._post(jobs, seal))
        except MillpondError as error:
            is_numbering = (error.field or "").rpartition(".")[2] in ("digest", "repeat")
            if is_numbering and (older := list(map(for_older_server, jobs))) != jobs:
                if self.sender.client.coder.has_codec and any("repeat" in job for job in jobs):
                    error.message = f"with a codec, this batch needs a newer Millpond server; upgrade it ({error})"
                    raise
                return (yield from self._send_or_split(older, seal))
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
        with tracing.span(self.sender.client, "send", queues[0] if len(queues) == 1 else None, jobs) as carrier:
            queues += [name for job in jobs for name in linked_queues(job)]

            def post() -> Operation[Any]:
                return self.sender.post(path, body, jobs, carrier, queues)

            if self.sender.connection is not None:
                response = yield from self._call(queues, body(outgoing(jobs, carrier)))
            else:
                response = yield from (self.requests.persist(post) if self.requests else post())
        if not self.id:
            self.id = response["batch"]["id"]
            self.fields = {}
        self._note_skipped(response["results"])
        self.sent_count += len(members)
        return list(response["results"])

    def _call(self, queues: list[str], body: Wire) -> Operation[Wire]:
        """There are no results, because the server decides on conflicts after the commit."""
        if self.id:
            yield from add_in_transaction(self.sender, self.id, queues, body["jobs"], seal=body["seal"])
            return {"results": []}
        return {"results": [], "batch": {"id": (yield from self.sender.call("create_job_batch", queues, body))}}

    def _note_skipped(self, results: list[Wire]) -> None:
        for index, result in enumerate(results, self.sent_count):
            # An older server does not say whether an ID is that of a member.
            if result["created"] or not result.get("skipped", result["reason"] != "duplicate_id"):
                continue
            self.report["skipped_count"] += 1
            self.has_skipped_id |= result["reason"] == "duplicate_id"
            if len(self.report["skipped"]) < SKIPPED_LISTED_MAX:
                existing_id = result.get("existing_id") or result["id"]
                skipped = SkippedJob(
                    index=index, queue=result["queue"], reason=result["reason"], existing_id=existing_id
                )
                self.report["skipped"].append(skipped)


def add_in_transaction(sender: Sender, id: str, queues: list[str], jobs: list[Wire], *, seal: bool) -> Operation[str]:
    return sender.call("add_to_job_batch", queues, {"id": id, "jobs": jobs, "options": {"seal": seal}})
