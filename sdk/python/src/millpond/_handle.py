"""A reference to one job, and waiting for its result."""

import asyncio
import math
import warnings
from contextvars import ContextVar
from dataclasses import InitVar, dataclass, field
from typing import Any, Generic, Literal, Self, TypeVar, cast

from ._client import Client
from ._clock import now
from ._errors import JobCancelledError, JobFailedError, MillpondError, ResultTimeoutError, output_unavailable, seconds
from ._http.connection import LONG_POLL, RETRY_INTERVAL, TRY_TIMEOUT, is_outage
from ._operation import Operation, Sleep, arun, both, run
from ._options import Duration, duration, given
from ._records import Job, JobStep, Wire, read_job, read_step
from ._steps.store import needing_steps
from ._wire.names import new_id
from ._wire.typed import Types

R_co = TypeVar("R_co", covariant=True)

# Each long poll holds a socket, so further callers poll.
_LONG_POLLS_MAX = 256
_POLL_INTERVAL = 1.0
_POLLS_PER_SECOND_MAX = 500
# For 10 s after a poll, the server keeps the result whatever the job's `delete_after`.
_POLL_INTERVAL_MAX = 8.0

worker_is_importing = ContextVar("worker_is_importing", default=False)


class _Connected:
    """Keeps the client, which has credentials, out of the fields that serializers read."""

    __slots__ = ("_client", "_types")
    _client: Client
    _types: Types | None

    def __post_init__(self, client: Client) -> None:
        object.__setattr__(self, "_client", client)
        self._with_types(None)

    def _with_types(self, types: Types | None) -> Self:
        object.__setattr__(self, "_types", types)
        return self

    def __reduce__(self) -> str:
        raise TypeError("a JobHandle cannot be pickled or copied: keep its id, and call task.job(id)")


@dataclass(frozen=True)
class JobHandle(_Connected, Generic[R_co]):
    client: InitVar[Client]
    queue: str
    id: str
    """If the job was refused or debounced, this is the ID of the existing job."""
    created: bool | None = field(default=None, compare=False)
    """Whether the send created a job. None if that is not known, as in a transaction."""
    reason: Literal["duplicate_id", "duplicate_key", "policy", "throttled", "debounced"] | None = field(
        default=None, compare=False
    )

    def result(self, timeout: Duration | None = None) -> R_co:
        """Waits for the job's output, through its retries and through outages.

        Raises `JobFailedError`, `JobCancelledError` or `ResultTimeoutError`, or a `MillpondError` with the code
        `output_unavailable` if the job's worker could not store its output.
        """
        if timeout != 0 and asyncio._get_running_loop():
            warnings.warn("result() blocks the event loop: use `await aresult()`", RuntimeWarning, stacklevel=2)
        return cast(R_co, run(self._result(timeout)))

    async def aresult(self, timeout: Duration | None = None) -> R_co:
        return cast(R_co, await arun(self._result(timeout)))

    def _get(self: "JobHandle[Any]") -> Operation[Job]:
        """Returns the job with its state, progress, logs and failed attempts."""
        return read_job((yield from self._client.connection.request("GET", self._path)))

    def _why(self: "JobHandle[Any]") -> Operation[str]:
        """Explains what the job waits for, or what became of it."""
        return str((yield from self._client.connection.request("GET", f"{self._path}:why"))["sentence"])

    def _cancel(self: "JobHandle[Any]") -> Operation[bool]:
        """Cancels the job if it is queued or active, and returns whether it was."""
        return self._change("cancel")

    def _retry(self: "JobHandle[Any]", *, discard_steps: bool = False) -> Operation[bool]:
        """Runs the job once more if it has failed for good, and returns whether it had."""
        if had_failed := (yield from self._change("retry", discard_steps=discard_steps or None)):
            if inline := self._client.inline_steps.get(self.id):
                inline.retry(discard_steps=discard_steps)
            yield from self._client.run_inline([(self.queue, self.id)])
        return had_failed

    def _send_signal(
        self: "JobHandle[Any]", name: str, data: object = None, *, idempotency_key: str | None = None
    ) -> Operation[bool]:
        """Sends JSON to the job's next wait of this name. Returns false if it already has a signal with this key."""
        if self._types:
            data = self._types.dump_signal(name, data)
        body = given(name=name, data=data, idempotency_key=new_id() if idempotency_key is None else idempotency_key)
        sent = yield from needing_steps(
            self._client.connection.request("POST", f"{self._path}:signal", body, idempotent=True)
        )
        if (inline := self._client.inline_steps.get(self.id)) and inline.suspended_attempt is not None:
            yield from self._client.run_inline([(self.queue, self.id)])
        # Only an earlier try of this call can have used a generated key.
        return idempotency_key is None or bool(sent["created"])

    def _steps(self: "JobHandle[Any]") -> Operation[list[JobStep]]:
        """Returns the job's steps, sleeps, waits and signals, in the order in which they were stored."""
        inline = self._client.inline_steps.get(self.id)
        listing = inline.listed() if inline else self._client.connection.pages(f"{self._path}/steps", "steps")
        return [read_step(step) for step in (yield from needing_steps(listing))]

    get, aget = both(_get)
    why, awhy = both(_why)
    cancel, acancel = both(_cancel)
    retry, aretry = both(_retry)
    send_signal, asend_signal = both(_send_signal)
    steps, asteps = both(_steps)

    @property
    def _path(self) -> str:
        return f"/jobQueues/{self.queue}/jobs/{self.id}"

    def _change(self, verb: str, **fields: object) -> Operation[bool]:
        body = {"jobs": [given(id=self.id, **fields)]}
        return bool(
            (yield from self._client.connection.request("POST", f"/jobQueues/{self.queue}:{verb}", body))["ids"]
        )

    def _result(self, timeout: Duration | None) -> Operation[Any]:
        if worker_is_importing.get():
            raise RuntimeError('a worker is importing this module: call result() under `if __name__ == "__main__":`')
        allowed = math.inf if timeout is None else seconds("timeout", timeout)
        end = now() + allowed
        server = self._client.connection
        server.awaited_results.add(caller := object())
        can_wait = True
        try:
            while True:
                sent_at, callers = now(), len(server.awaited_results)
                wait = min(max(end - sent_at, 0), LONG_POLL) if callers <= _LONG_POLLS_MAX else 0
                try:
                    job = yield from self._poll(wait if can_wait else None, end)
                except MillpondError as error:
                    if can_wait and error.field == "wait":
                        # An older server.
                        can_wait = False
                        continue
                    if not is_outage(error):
                        raise
                    reason, interval = str(error), RETRY_INTERVAL
                else:
                    if existing_id := _debounced_into(job):
                        existing: JobHandle[Any] = JobHandle(self._client, self.queue, existing_id)
                        left = None if timeout is None else max(end - now(), 0)
                        return (yield from existing._with_types(self._types)._result(left))
                    if job["state"] in ("completed", "failed", "cancelled"):
                        return self._types.load_result(_output(job)) if self._types else _output(job)
                    reason = _describe(job)
                    interval = min(max(_POLL_INTERVAL, callers / _POLLS_PER_SECOND_MAX), _POLL_INTERVAL_MAX)
                if now() >= end:
                    message = f"no result of job {self.id} within {allowed:g} s: {reason}"
                    raise ResultTimeoutError("result_timeout", message, value=self.id, retryable=True)
                # A server that is shutting down or short of connections returns at once.
                yield Sleep(min(sent_at + interval, end) - now())
        finally:
            server.awaited_results.discard(caller)

    def _poll(self, wait: float | None, end: float) -> Operation[Any]:
        server = self._client.connection
        # Even a wait of 0 makes the server keep the result for the next poll.
        query = None if wait is None else {"wait": duration(wait)}
        if not wait:
            # The last check is retried, because an attached server may have to start first.
            deadline = min(now() + server.timeout, end + TRY_TIMEOUT)
            return server.request("GET", self._path, query=query, deadline=deadline)
        return server.request("GET", self._path, query=query, deadline=now() + TRY_TIMEOUT, wait=wait, retry=False)


def _debounced_into(job: Wire) -> str | None:
    """Returns the job that took the payload of a send from a transaction."""
    output = job.get("output")
    if job["state"] == "cancelled" and isinstance(output, dict) and output.get("reason") == "debounced":
        return output.get("existing_id")
    return None


def _output(job: Wire) -> Any:
    output = job.get("output")
    if job["state"] == "completed":
        if "output_error" in job:
            raise output_unavailable(job["id"], job["output_error"])
        return output
    details = output if isinstance(output, dict) else {}
    if job["state"] == "cancelled":
        reason = f" ({details['reason']})" if "reason" in details else ""
        if details.get("reason") == "superseded":
            reason = f" (superseded by job {details.get('existing_id')})"
        raise JobCancelledError("job_cancelled", f"job {job['id']} was cancelled{reason}", value=job["id"])
    error = JobFailedError("job_failed", f"job {job['id']} failed: {_summary(output)}", value=job["id"])
    error.output = output
    if isinstance(details.get("stack"), str):
        error.add_note(f"\nIn the worker:\n{details['stack']}")
    raise error


def _summary(output: object) -> str:
    if isinstance(output, dict) and "message" in output:
        return ": ".join(str(output[name]) for name in ("name", "message") if output.get(name))
    return str(output)


def _describe(job: Wire) -> str:
    if job.get("blocked"):
        return "it waits for its batch" if "batch_id" in job else "it waits for a parent in its flow"
    if job["state"] == "created":
        return "it has not started; why() gives the reason, such as that no worker is running"
    failure = f", and an attempt failed with {_summary(job['output'])}" if job.get("output") else ""
    return f"its state is {job['state']}{failure}"
