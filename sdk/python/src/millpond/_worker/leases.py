"""The jobs that a worker holds. Only the server can say that a lease has ended, because it extends them after an
outage. So heartbeats and settlements are repeated until it responds.
"""

import asyncio
import itertools
import math
from collections import defaultdict, deque
from collections.abc import Callable, Sequence

from .._clock import now
from .._context import describe
from .._errors import Hold, MillpondError
from .._http.connection import JOBS_PER_REQUEST, RETRY_INTERVAL, TRY_TIMEOUT, is_worker_outage
from .._options import parse_duration
from .._records import Wire
from .._tasks.execution import Settlement, failure, settle_request
from .._tasks.holds import hold_requests, warn_of_refused_hold
from .lease import GRACE, Lease, lease_key
from .link import Link
from .settings import logger

_TOUCH_TIMEOUT_MIN = 1.0
# Below the default limit of nginx.
_BATCH_BYTES_MAX = 512 << 10
_EARLY_CANCELLATIONS_MAX = 10_000
_LOCKED_TRIES_BEFORE_WARNING = 5
_CAUSES = {
    "cancelled": "was cancelled",
    "deleted": "was deleted",
    "failed": "was failed by another client",
    "released": "was released by another client",
}
_LOST = "lost its lease"


def lease_length(options: Wire) -> float:
    return min(parse_duration(options["expire_in"]) + GRACE, parse_duration(options.get("heartbeat", "inf")))


def take_batch(waiting: deque[Lease]) -> list[Lease]:
    batch: list[Lease] = []
    size = 0
    while waiting and len(batch) < JOBS_PER_REQUEST and (not batch or size + waiting[0].size <= _BATCH_BYTES_MAX):
        size += waiting[0].size
        batch.append(waiting.popleft())
    return batch


class Leases:
    def __init__(self, link: Link, wake: Callable[[], None]) -> None:
        self.held: dict[tuple[str, str, str], Lease] = {}
        self.stopping: list[Lease] = []
        """Revoked leases whose task or last report is unfinished. Their jobs keep their keys and count for limits."""
        self.outlasted: dict[int, Lease] = {}
        """By slot, the leases that were settled while their task could still run. Their clean-up waits for it."""
        self.completions: defaultdict[str, deque[Lease]] = defaultdict(deque)
        """By queue, the completions that can be sent with its next fetch."""
        self.on_substitute: Callable[[Lease], None] = lambda _: None
        """Called when a failure replaces a settlement that the server has refused."""
        self._link = link
        self._wake = wake
        self._waiting: dict[tuple[str, str], deque[Lease]] = {}
        self._cancelled_early: dict[tuple[str, str, str], bool] = {}
        self._holds: dict[str, asyncio.Event] = {}
        """For each hold request in flight, an event that is set when it ends."""

    @property
    def is_storing_hold(self) -> bool:
        return bool(self._holds)

    def add(self, jobs: list[Wire], fetched_at: float) -> list[Lease]:
        # A job that is delivered again has lost its earlier lease. A heartbeat's response has only IDs, so it could not
        # tell the two apart.
        delivered = {(job["queue"], job["id"]) for job in jobs}
        for earlier in [lease for key, lease in self.held.items() if key[:2] in delivered and lease.is_open]:
            _warn_of_loss(earlier)
            self._lose(earlier, _LOST)
        fetched = [Lease(job, fetched_at) for job in jobs]
        leases = {lease.key: lease for lease in fetched if not self._cancelled_early.pop(lease.key, False)}
        self.held |= leases
        return list(leases.values())

    def cancel(self, job: Wire) -> None:
        if lease := self.held.get(lease_key(job)):
            cause = _CAUSES.get(job.get("reason", "cancelled"), _LOST)
            logger.info("%s %s", describe(lease.job), cause)
            self._lose(lease, cause)
            return
        # A cancellation can arrive before the response to its fetch.
        self._cancelled_early[lease_key(job)] = True
        if len(self._cancelled_early) > _EARLY_CANCELLATIONS_MAX:
            del self._cancelled_early[next(iter(self._cancelled_early))]

    def report(self, lease: Lease, kind: str, value: object) -> None:
        """Also applies after the lease has ended, because the server stores reports after another client's abort."""
        lease.report(self._link, kind, value)

    def flush_reports(self, lease: Lease, on_noted: Callable[[], None]) -> None:
        """Calls `on_noted` once the job's reports so far are stored."""

        async def flush() -> None:
            if lease.reporter:
                await lease.reporter.flush()
            on_noted()

        self._link.spawn(flush())

    def note_outlasting_task(self, number: int, lease: Lease) -> None:
        self.outlasted[number] = lease
        self._wake()

    def note_task_end(self, number: int) -> None:
        if self.outlasted.pop(number, None):
            self._wake()

    def count_running(self, queue: str) -> int:
        running = [lease for lease in self.held.values() if lease.queue == queue and lease.is_open]
        return len(running) + sum(lease.queue == queue for lease in self.stopping)

    def settle(self, lease: Lease, settlement: Settlement, size: int = 0) -> None:
        """Takes a lease whose task has ended or will not start. A lost lease has only its last report to store."""
        was_running = lease.on_lost is not None
        lease.notify_on_loss(None)
        if lease.reporter:
            lease.reporter.drop_steps()
        if not lease.is_open:
            if was_running:
                self._link.spawn(self._finish_stopping(lease))
            return
        lease.begin_settlement(settlement, size)
        holds = [self._store_hold(lease.job, *request) for request in hold_requests(lease.job, settlement)]
        if lease.reporter or holds:
            self._link.spawn(self._prepare_and_send(lease, holds))
        elif settlement.verb == "complete":
            self.completions[lease.queue].append(lease)
            self._wake()
        else:
            self.send(settlement.verb, [lease])

    def send(self, verb: str, leases: list[Lease]) -> None:
        """Sends the settlements of one queue. Those that arrive during a request share the next."""
        key = (leases[0].queue, verb)
        if key not in self._waiting:
            self._waiting[key] = deque()
            self._link.spawn(self._send_waiting(*key))
        self._waiting[key] += leases

    def finish(self, leases: list[Lease], stored_ids: list[str], refunded_ids: Sequence[str] = ()) -> None:
        stored = set(stored_ids)
        for lease in leases:
            was_stored = lease.job["id"] in stored
            if lease.job["id"] in refunded_ids:
                lease.note_refund()
                if not lease.has_departed:
                    logger.info("%s runs again without using a retry, because of an outage", describe(lease.job))
            if was_stored and lease.completion is not None:
                logger.warning(
                    "%s did not commit the transaction of its complete(), so those writes are not stored",
                    describe(lease.job),
                )
            if not was_stored and lease.completion is not None and lease.key in self.held:
                self._link.spawn(self._follow_transaction(lease))
            elif self._forget(lease, was_stored) and not was_stored:
                _log_refusal(lease)

    def send_heartbeats(self) -> None:
        due: defaultdict[str, list[Lease]] = defaultdict(list)
        moment = now()
        for lease in self.held.values():
            if lease.touch_at <= moment:
                lease.schedule_heartbeat(math.inf)
                due[lease.queue].append(lease)
        for leases in map(iter, due.values()):
            while batch := list(itertools.islice(leases, JOBS_PER_REQUEST)):
                self._link.spawn(self._touch(batch))

    async def _touch(self, leases: list[Lease]) -> None:
        sent_at = now()
        timeout = min(max(min(lease.heartbeat for lease in leases) / 3, _TOUCH_TIMEOUT_MIN), TRY_TIMEOUT)
        path, body = settle_request(leases[0].queue, "touch", [lease.fence for lease in leases])
        try:
            touched = set((await self._link.post(path, body, timeout))["ids"])
        except MillpondError as error:
            if error.code not in ("queue_not_found", "environment_not_found"):
                self._link.note_outage(error)
                for lease in leases:
                    lease.schedule_heartbeat(sent_at + RETRY_INTERVAL)
                return
            touched = set()
        for lease in leases:
            if lease.job["id"] in touched:
                lease.renew(sent_at)
            elif lease.completion is not None:
                # The transaction has committed, or locks the job and can still roll back.
                lease.schedule_heartbeat(sent_at + lease.heartbeat / 3)
            # Once the settlement has begun, it can be the reason why the server refuses a heartbeat.
            elif lease.is_open:
                _warn_of_loss(lease)
                self._lose(lease, _LOST)

    async def _follow_transaction(self, lease: Lease) -> None:
        """The server also refuses the settlement of a job that its task's transaction has completed, or still locks."""
        path = f"/jobQueues/{lease.queue}/jobs/{lease.job['id']}"
        try:
            job = await self._link.persist(lambda: self._link.get(path))
        except MillpondError as error:
            # A completed job can be deleted at once.
            is_committed = error.code == "job_not_found" or error.status == 403
        else:
            if job["state"] == "active" and job.get("lease_generation") == lease.job["lease_generation"]:
                lease.note_lock()
                if lease.locked_count == _LOCKED_TRIES_BEFORE_WARNING:
                    logger.warning(
                        "%s has ended, but stays active until you commit or roll back the transaction of its complete()",
                        describe(lease.job),
                    )
                await asyncio.sleep(RETRY_INTERVAL)
                return self.send(lease.verb, [lease])
            is_committed = job["state"] == "completed" and job["retry_count"] == lease.job["retry_count"]
        if is_committed:
            lease.adopt_commit()
        if self._forget(lease, is_committed) and not is_committed:
            _log_refusal(lease)

    def _forget(self, lease: Lease, was_stored: bool = False) -> bool:
        """Returns whether the lease was still held."""
        lease.end(was_stored)
        return self.held.pop(lease.key, None) is not None

    def _lose(self, lease: Lease, cause: str) -> None:
        lease.revoke()
        self._forget(lease)
        self.stopping.append(lease)
        if lease.on_lost:
            lease.on_lost(f"the job {cause}")
        else:
            self._link.spawn(self._finish_stopping(lease))

    async def _finish_stopping(self, lease: Lease) -> None:
        # The server would ignore a report that arrives after the job has started again.
        if lease.reporter:
            await lease.reporter.flush()
        lease.close()
        self.stopping.remove(lease)
        self._wake()

    def _store_hold(self, job: Wire, hold: Hold, path: str, body: Wire) -> asyncio.Event:
        """Equal holds share a request, because a batch handler's snooze applies to each of its jobs."""
        key = repr((path, body))

        async def store() -> None:
            try:
                await self._link.persist(lambda: self._link.post(path, body))
            except MillpondError as error:
                warn_of_refused_hold(job, hold, error)
            self._holds.pop(key).set()
            self._wake()

        if key not in self._holds:
            self._holds[key] = asyncio.Event()
            self._link.spawn(store())
        return self._holds[key]

    async def _prepare_and_send(self, lease: Lease, holds: list[asyncio.Event]) -> None:
        for hold in holds:
            await hold.wait()
        if lease.reporter:
            await lease.reporter.flush()
        self.send(lease.verb, [lease])

    async def _send_waiting(self, queue: str, verb: str) -> None:
        while batch := take_batch(self._waiting[queue, verb]):
            await self._store(verb, batch)
        del self._waiting[queue, verb]

    async def _store(self, verb: str, leases: list[Lease]) -> None:
        path, body = settle_request(leases[0].queue, verb, [lease.entry for lease in leases])

        async def send() -> None:
            try:
                response = await self._link.post(path, body)
                self.finish(leases, response["ids"], response.get("refunded_ids", ()))
            except MillpondError as error:
                if error.effect == "unknown" and is_worker_outage(error):
                    for lease in leases:
                        lease.note_lost_response()
                raise

        try:
            await self._link.persist(send)
        except MillpondError as error:
            await self._on_refusal(verb, leases, error)

    async def _on_refusal(self, verb: str, leases: list[Lease], error: MillpondError) -> None:
        """One job's output must not keep the others from being settled, or leave its own job active."""
        invalid = error.status in (400, 413)
        for lease in leases:
            if invalid and len(leases) > 1:
                await self._store(verb, [lease])
                continue
            logger.error("cannot settle %s: %s", describe(lease.job), error)
            if invalid and lease.size:
                message = f"the task ran, but its outcome cannot be stored: {error}"
                substitute = failure("OutputRefused", message, terminal=verb in ("complete", "terminal"))
                lease.begin_settlement(substitute.with_outage(lease.entry.get("outage")), 0)
                self.on_substitute(lease)
                await self._store(substitute.verb, [lease])
            else:
                self._forget(lease)


def _log_refusal(lease: Lease) -> None:
    if lease.is_uncertain:
        logger.info("%s was settled by a request whose response was lost, or had lost its lease", describe(lease.job))
    else:
        _warn_of_loss(lease)


def _warn_of_loss(lease: Lease) -> None:
    logger.warning(
        "lost the lease of %s: it expired, or was cancelled, deleted or settled elsewhere", describe(lease.job)
    )
