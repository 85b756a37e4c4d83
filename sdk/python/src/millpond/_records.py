"""What the server returns."""

from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal, TypeAlias

JobState: TypeAlias = Literal["created", "retry", "active", "completed", "cancelled", "failed"]
JobStateFilter: TypeAlias = JobState | Literal["ready", "deferred", "blocked"]
"""A job's state, or what a `created` or `retry` job waits for: a worker, its start time or a parent."""
JobOrder: TypeAlias = Literal["oldest", "newest", "last_finished"]
"""`oldest` and `newest` go by creation. `last_finished` lists only finished jobs, the latest to finish first."""
Wire: TypeAlias = dict[str, Any]
"""An object of the HTTP API."""


@dataclass(frozen=True, slots=True)
class Attempt:
    """A failed attempt."""

    number: int
    outcome: Literal["failed", "lease_expired", "damaged"]
    error: str | None
    worker: str | None
    start_time: datetime
    end_time: datetime


@dataclass(frozen=True, slots=True)
class Job:
    """A job as it was when it was read. `attempts` and `logs` are filled only when it is read by its ID."""

    id: str
    queue: str
    state: JobState
    data: Any
    priority: int
    retry_count: int
    retry_limit: int
    output: Any
    """The result, or the error of the last attempt."""
    progress: Any
    worker: str | None
    """The name of the worker that holds an active job, if it identified itself."""
    source: Wire | None
    """For a dead letter or a notification: the original job's `queue`, `id`, and `output` or `output_error`."""
    flow_id: str | None
    create_time: datetime
    start_at: datetime
    start_time: datetime | None
    finish_time: datetime | None
    attempts: list[Attempt]
    logs: list[str]
    raw: Wire = field(repr=False)
    """Every field of the HTTP API."""
    output_error: str | None = None
    """Why a completed job has no output: its worker could not store it."""


@dataclass(frozen=True, slots=True)
class JobQueueInfo:
    name: str
    ready_count: int
    deferred_count: int
    blocked_count: int
    active_count: int
    completed_count: int
    cancelled_count: int
    failed_count: int
    paused: bool
    why: str
    """Why jobs are or are not being delivered."""
    raw: Wire = field(repr=False)
    """Every field of the HTTP API, with the options in `spec`."""
    redriven_count: int = 0
    """The failed jobs that were redriven."""


@dataclass(frozen=True, slots=True)
class Message:
    """A leased message of a plain queue or a topic."""

    id: str
    data: Any
    """A JSON value, or bytes."""
    attributes: Wire
    """The CloudEvents attributes, such as `type` and `source`."""
    delivery_count: int
    lease_expire_time: datetime
    lease: Wire = field(repr=False)


def read_job(job: Wire) -> Job:
    time = datetime.fromisoformat
    return Job(
        **{name: job[name] for name in ("id", "queue", "state", "data", "priority", "retry_count", "retry_limit")},
        output=job.get("output"),
        progress=job.get("progress"),
        worker=job.get("worker"),
        source=job.get("source"),
        flow_id=job.get("flow_id"),
        create_time=time(job["create_time"]),
        start_at=time(job["start_at"]),
        start_time=time(job["start_time"]) if "start_time" in job else None,
        finish_time=time(job["finish_time"]) if "finish_time" in job else None,
        attempts=[
            Attempt(
                number=attempt["number"],
                outcome=attempt["outcome"],
                error=attempt.get("error"),
                worker=attempt.get("worker"),
                start_time=time(attempt["start_time"]),
                end_time=time(attempt["end_time"]),
            )
            for attempt in job.get("attempts", [])
        ],
        logs=[line["text"] for line in job.get("logs", [])],
        raw=job,
        output_error=job.get("output_error"),
    )


def read_job_queue(queue: Wire) -> JobQueueInfo:
    # An older server does not count redriven jobs.
    status = {"redriven_count": 0} | queue["status"]
    counts = {name: status[name] for name in JobQueueInfo.__annotations__ if name.endswith("_count")}
    return JobQueueInfo(name=queue["id"], **counts, paused=status["paused"], why=status["why"]["detail"], raw=queue)
