"""Jobs that depend on each other."""

import functools
from collections.abc import Iterable
from typing import Any, Literal, TypeVar

from ._client import Client
from ._errors import MillpondError, invalid_field
from ._handle import JobHandle
from ._middleware import around_send
from ._operation import Operation, both
from ._options import given
from ._records import Wire
from ._send import PreparedJob, Sender, with_id
from ._sending.deferred_handle import FixedIdHandle
from ._wire.names import new_id

R = TypeVar("R")


class Flow:
    """Up to 1,000 jobs, which are sent all or none."""

    _send_id = ""
    _follower: PreparedJob[Any] | None = None
    """One of its jobs that follows Django's transaction."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._jobs: dict[str, Wire] = {}
        self._refs: dict[JobHandle[Any], str] = {}
        self._generated_ids: list[str] = []
        self._sent = False

    def add(
        self,
        ref: str,
        job: PreparedJob[R],
        *,
        depends_on: Iterable[JobHandle[Any]] = (),
        on_parent_failure: Literal["block", "cancel", "run"] | None = None,
    ) -> JobHandle[R]:
        """Adds a job that runs once `depends_on` have completed. Its children find its output under `ref`."""
        if self._sent:
            raise MillpondError("invalid_state", "this flow has been enqueued, so it cannot grow")
        if not isinstance(ref, str) or ref in self._jobs:
            raise invalid_field("ref", ref, "a name that is unique in the flow")
        try:
            parents = [self._refs[parent] for parent in depends_on]
        except (KeyError, TypeError):
            raise invalid_field("depends_on", depends_on, "a list of handles from this flow's add()") from None
        fields = with_id(job) | given(ref=ref, queue=job.queue, depends_on=parents, on_parent_failure=on_parent_failure)
        kind = FixedIdHandle if self._client.find_transaction else JobHandle
        handle: JobHandle[R] = kind(self._client, job.queue, fields["id"])
        self._jobs[ref], self._refs[handle] = fields, ref
        handle._with_types(job._types)
        if job.fields.get("id") is None:
            self._generated_ids.append(handle.id)
        if job._follows_transaction:
            self._follower = job
        return handle

    def _enqueue(self, *, connection: object = None) -> Operation[None]:
        """Sends the jobs, in the transaction of `connection` if it is given. It is safe to repeat after an error.

        Another flow with the `id` of one of its jobs fails with `job_conflict`.
        """
        if not self._jobs:
            return
        self._sent = True
        self._send_id = self._send_id or new_id()
        sender = Sender(self._client, connection).following([self._follower], "a flow")
        if not sender.transaction:
            self._client.note_send("a flow", connection)
        jobs = list(self._jobs.values())
        send = functools.partial(self._send_later if sender.transaction else self._send, sender)
        yield from around_send(self._client.middleware.send, [job["queue"] for job in jobs], jobs, send)
        yield from self._client.run_inline((handle.queue, handle.id) for handle in self._refs)

    def _send_later(self, sender: Sender, jobs: list[Wire]) -> Operation[None]:
        yield from ()
        deferred = sender.defer(lambda later: self._send(later, jobs))
        for handle in self._refs:
            if isinstance(handle, FixedIdHandle):
                handle._after(deferred)

    def _send(self, sender: Sender, jobs: list[Wire]) -> Operation[None]:
        try:
            yield from sender.send_flow(jobs, self._send_id)
        except MillpondError as error:
            # An older server has no `send_id`. Only an earlier try can have stored a generated ID, with the whole flow.
            is_retry = "duplicate_id" in error.message and any(id in error.message for id in self._generated_ids)
            if error.code != "job_conflict" or not is_retry:
                raise

    enqueue, aenqueue = both(_enqueue)
