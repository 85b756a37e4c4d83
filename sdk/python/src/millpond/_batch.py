"""Any number of jobs, and a final job that runs after them."""

import threading
from collections.abc import Callable, Sequence
from typing import Any, Generic, TypeVar

from ._client import Client
from ._clock import now
from ._errors import MillpondError, name_role
from ._handle import JobHandle
from ._http.attempt import AttemptRequests
from ._http.connection import TRY_TIMEOUT
from ._listing import Listing, both_iterators
from ._operation import Operation, arun, both, run
from ._options import BatchOptions, Duration, given, to_wire
from ._records import (
    BatchReport,
    Job,
    JobBatchStatus,
    JobStateFilter,
    MemberCounts,
    SkippedJob,
    Wire,
    read_batch,
    read_counts,
)
from ._send import PreparedJob, Sender, check_prepared, with_id
from ._sending.batch import SKIPPED_LISTED_MAX, BatchSender, Members, add_in_transaction
from ._sending.repeats import Repeats
from ._sending.sql import require_transaction
from ._warnings import warn_once

R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)

_reporting = threading.RLock()


class JobBatch(Generic[R_co]):
    """A handle to a batch."""

    _report: BatchReport | None = None

    def __init__(
        self, client: Client, id: str, final: JobHandle[R_co] | None = None, report: BatchReport | None = None
    ) -> None:
        self.id = id
        self._report = report
        self.counts: MemberCounts | None = None
        """In the final job, the counts when its attempt started. Elsewhere, use `status()`."""
        self._client = client
        self._path = f"/jobBatches/{id}"
        self._final = final
        self._member: Wire | None = None
        self._repeats: Repeats | None = None
        self._requests: AttemptRequests | None = None

    def __repr__(self) -> str:
        return f"<JobBatch {self.id}>"

    def __reduce__(self) -> str:
        raise TypeError("a JobBatch cannot be pickled or copied: keep its id, and call app.job_batch(id)")

    @property
    def skipped_count(self) -> int:
        """The number of jobs that an ID, a key or a policy has refused, in `send_batch` and each `add` of this handle."""
        return self._report["skipped_count"] if self._report else 0

    @property
    def skipped(self) -> list[SkippedJob]:
        """The first 1,000 of those jobs."""
        return self._report["skipped"] if self._report else []

    def result(self, timeout: Duration | None = None) -> R_co:
        """Waits for the final job's output, as `JobHandle.result` does."""
        return run(self._final_job()).result(timeout)

    async def aresult(self, timeout: Duration | None = None) -> R_co:
        return await (await arun(self._final_job())).aresult(timeout)

    def _add(self: "JobBatch[Any]", members: Members, *, connection: object = None) -> Operation[None]:
        """Adds prepared jobs. Once the batch is sealed, only a member's `current_job().batch` can, without `connection`."""
        if self._repeats and connection is not None:
            raise MillpondError("invalid_field", "a member cannot add jobs in a transaction", field="connection")
        sender = BatchSender(
            Sender(self._client, connection), given(member=self._member), self._repeats, self.id, self._requests
        )
        try:
            yield from sender.send(members)
        finally:
            self._note_skipped(sender.report)
        # Keys are how a crawler avoids repeats, but an ID that is taken is rarely intended.
        if sender.has_skipped_id:
            sender.warn_of_skipped()

    def _note_skipped(self, report: BatchReport) -> None:
        with _reporting:
            listed = (self.skipped + report["skipped"])[:SKIPPED_LISTED_MAX]
            self._report = BatchReport(skipped_count=self.skipped_count + report["skipped_count"], skipped=listed)

    def _seal(self: "JobBatch[Any]", *, connection: object = None) -> Operation[None]:
        """Lets the final job run once no member is pending."""
        sender = Sender(self._client, connection)
        if sender.connection is not None:
            yield from require_transaction(connection)
            final = self._final or (yield from self._final_job())
            yield from add_in_transaction(sender, self.id, [final.queue], [], seal=True)
            return
        yield from self._client.connection.request("POST", f"{self._path}:add", {"seal": True}, idempotent=True)
        yield from self._finish_inline()

    def _status(self: "JobBatch[Any]") -> Operation[JobBatchStatus]:
        return read_batch((yield from self._client.connection.request("GET", self._path)))

    def _members(self: "JobBatch[Any]", *, states: Sequence[JobStateFilter] | None = None) -> Listing[Job]:
        """Iterates over the members, oldest first, with their JSON outputs."""
        search = given(batch_id=self.id, states=states)
        return _Members(self._client, "/jobs:find", "jobs", self._client.coder.lenient.read_job, search)

    def _retry(self: "JobBatch[Any]") -> Operation[int]:
        """Gives the failed members one more attempt, and returns their number."""
        count, token = 0, None
        while token != "":
            page = yield from self._client.connection.request("POST", f"{self._path}:retry", given(page_token=token))
            count, token = count + page["affected_count"], page["next_page_token"]
        retried = self._members(states=["retry"])
        while self._client.is_inline and retried.token != "":
            jobs = yield from retried.next_page()
            yield from self._client.run_inline((job.queue, job.id) for job in jobs)
        yield from self._finish_inline()
        return count

    def _cancel(self: "JobBatch[Any]") -> Operation[None]:
        """Cancels the final job and the pending members."""
        yield from _cancel_batch(self._client, self.id)

    add, aadd = both(_add)
    seal, aseal = both(_seal)
    status, astatus = both(_status)
    members, amembers = both_iterators(_members)
    retry, aretry = both(_retry)
    cancel, acancel = both(_cancel)

    def _final_job(self) -> Operation[JobHandle[R_co]]:
        """Looks it up each time, because a redrive replaces it. In an outage, it returns the last known one."""
        known = self._final
        deadline = now() + TRY_TIMEOUT if known else None
        try:
            batch = yield from self._client.connection.request("GET", self._path, deadline=deadline, retry=not known)
        except MillpondError:
            if known:
                return known
            raise
        self._final = JobHandle(self._client, batch["final_job"]["queue"], batch["final_job"]["id"])
        return self._final._with_types(known._types if known else None)

    def _finish_inline(self) -> Operation[None]:
        """In inline mode, runs the final job if it has been released."""
        if self._client.is_inline:
            final = yield from self._final_job()
            yield from self._client.run_inline([(final.queue, final.id)])


def batch_of(client: Client, job: Wire, has_ended: Callable[[], bool]) -> JobBatch[Any]:
    """Returns the handle for one attempt of a member or a final job."""
    batch: JobBatch[Any] = JobBatch(client, job["batch_id"])
    if "batch_counts" in job:
        batch.counts = read_counts(job["batch_counts"])
    elif "lease_generation" in job:
        batch._member = {name: job[name] for name in ("queue", "id", "lease_generation")}
        batch._repeats = Repeats(job["id"])
        batch._requests = AttemptRequests(client.connection, job, has_ended)
    else:
        batch._repeats = Repeats(job["id"])
    return batch


def start_batch(
    client: Client, members: Members, final: PreparedJob[R], options: BatchOptions, connection: object, *, seal: bool
) -> Operation[JobBatch[R]]:
    check_prepared(final, "final")
    client.note_send("a batch", connection)
    final_job = with_id(final) | {"queue": final.queue}
    can_resume = final.fields.get("id") is not None
    fields = to_wire(options, BatchOptions) | {"final_job": final_job}
    sender = BatchSender(Sender(client, connection), fields, Repeats() if can_resume else None)
    cancels_on_error = not can_resume and sender.sender.connection is None
    try:
        # An inline member has no lease, so it can add jobs only while the batch is open.
        yield from sender.send(members, seal=seal and not client.is_inline)
    except BaseException as error:
        if sender.id and cancels_on_error and not isinstance(error, GeneratorExit):
            # An interrupted caller should not wait for the end of an outage.
            yield from _cancel_partial(client, sender.id, None if isinstance(error, Exception) else now() + TRY_TIMEOUT)
        raise
    handle: JobHandle[R] = JobHandle(client, final.queue, final_job["id"])
    batch = JobBatch(client, sender.id, handle._with_types(final._types), sender.report)
    sender.warn_of_skipped()
    if seal and client.is_inline:
        yield from batch._seal()
    return batch


class _Members(Listing[Job]):
    def next_page(self) -> Operation[list[Job]]:
        try:
            return (yield from super().next_page())
        except MillpondError as error:
            name_role(error, "batch.members()", "worker, viewer or operator")
            raise


def _cancel_partial(client: Client, id: str, deadline: float | None) -> Operation[None]:
    try:
        yield from _cancel_batch(client, id, deadline)
    except MillpondError as error:
        if error.code == "credential_scope":
            warn_once(f"batch {id} stays open after its failed upload, and its members run: {error}")


def _cancel_batch(client: Client, id: str, deadline: float | None = None) -> Operation[object]:
    return client.connection.request("POST", f"/jobBatches/{id}:cancel", {}, idempotent=True, deadline=deadline)
