"""A worker's lease on one job. Only its own methods change it, and `Leases` sends its requests."""

import asyncio
from collections.abc import Callable
from enum import Enum, auto

from .._options import parse_duration
from .._records import Wire
from .._tasks.execution import Settlement
from .link import Link
from .reporter import Reporter

GRACE = 20.0
"""How long a lease outlasts its job's timeout, so that the task is stopped before its retry can start."""


class LeaseState(Enum):
    HELD = auto()
    COMMITTING = auto()  # The task's own transaction completes the job, and may yet commit or roll back.
    SETTLING = auto()  # The worker is sending the settlement.
    REVOKED = auto()  # The server has ended the lease in one of the states above. The task may still be running.
    STORED = auto()  # The server has confirmed the settlement.
    CLOSED = auto()  # The server has refused the settlement, or a revoked lease's task and reports have ended.


_OPEN = (LeaseState.HELD, LeaseState.COMMITTING)


def lease_key(job: Wire) -> tuple[str, str, str]:
    return job["queue"], job["id"], job["lease_generation"]


class Lease:
    def __init__(self, job: Wire, fetched_at: float) -> None:
        self.state = LeaseState.HELD
        self.job = job
        self.key = lease_key(job)
        self.queue: str = job["queue"]
        self.fence = {"id": job["id"], "lease_generation": job["lease_generation"]}
        self.timeout = parse_duration(job["expire_in"])
        self.heartbeat = parse_duration(job.get("heartbeat", "inf"))
        self.expires_at = fetched_at + self.timeout + GRACE
        self.length = min(self.timeout + GRACE, self.heartbeat)
        self.certain_until = fetched_at + self.length
        self.touch_at = fetched_at + self.heartbeat / 3
        self.on_lost: Callable[[str], None] | None = None
        """Stops the task, given the cause. It is set only while the task may be running."""
        self.reporter: Reporter | None = None
        self.duration = 0.0
        """How long its task ran."""
        self.verb = ""
        self.entry: Wire = {}
        """Its part of the settlement's request, with about `size` bytes."""
        self.size = 0
        self.is_uncertain = False
        """Whether a request whose response was lost may have stored the settlement."""
        self.was_stored: asyncio.Future[bool] | None = None
        self.completion: Wire | None = None
        """The completion in the task's own transaction. It outlasts COMMITTING, to explain a refused settlement."""
        self.is_committed = False
        self.is_refunded = False
        """Whether its failure has used no retry, because of a circuit breaker or a departure."""
        self.locked_count = 0
        """How often the lock of the task's transaction has kept the settlement from being stored."""

    @property
    def is_open(self) -> bool:
        return self.state in _OPEN

    @property
    def has_departed(self) -> bool:
        return "departed" in self.entry

    @property
    def can_run_again(self) -> bool:
        """False after a `complete()` or a chunk: only a release shows whether that committed, and discards chunks."""
        return self.completion is None and not (self.reporter and self.reporter.has_emitted)

    def notify_on_loss(self, on_lost: Callable[[str], None] | None) -> None:
        self.on_lost = on_lost

    def keep_after_crash(self) -> None:
        self.on_lost = None
        if self.reporter:
            self.reporter.add("running_steps", [])
        # The job's `step_count` is from the fetch, and misses the steps that the task has stored since.
        self.job["has_run_under_lease"] = True

    def note_duration(self, seconds: float) -> None:
        self.duration = seconds

    def report(self, link: Link, kind: str, value: object) -> None:
        self.reporter = self.reporter or Reporter(link, self.queue, self.fence)
        self.reporter.add(kind, value)

    def schedule_heartbeat(self, at: float) -> None:
        self.touch_at = at

    def renew(self, sent_at: float) -> None:
        self.touch_at = sent_at + self.heartbeat / 3
        self.certain_until = min(sent_at + self.heartbeat, self.expires_at)

    def note_commit(self, completion: Wire | None) -> None:
        self.completion = completion
        if self.is_open:
            self.state = LeaseState.HELD if completion is None else LeaseState.COMMITTING

    def begin_settlement(self, settlement: Settlement, size: int) -> None:
        if self.state in _OPEN:  # Otherwise this replaces a settlement that the server has refused.
            self.state = LeaseState.SETTLING
        self.verb = settlement.verb
        self.entry = self.fence | settlement.fields
        self.size = size

    def note_lost_response(self) -> None:
        self.is_uncertain = True

    def note_refund(self) -> None:
        self.is_refunded = True

    def note_lock(self) -> None:
        self.locked_count += 1

    def adopt_commit(self) -> None:
        self.is_committed = True
        self.verb = "complete"
        self.entry = self.fence | (self.completion or {})

    def expect_confirmation(self) -> asyncio.Future[bool]:
        self.was_stored = asyncio.get_running_loop().create_future()
        return self.was_stored

    def revoke(self) -> None:
        self.state = LeaseState.REVOKED

    def end(self, was_stored: bool) -> None:
        if self.state is LeaseState.SETTLING:
            self.state = LeaseState.STORED if was_stored else LeaseState.CLOSED
        if self.was_stored and not self.was_stored.done():
            self.was_stored.set_result(was_stored)

    def close(self) -> None:
        self.state = LeaseState.CLOSED
