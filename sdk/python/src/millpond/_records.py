"""What the server returns."""

from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal, TypeAlias, TypedDict

from ._options import parse_duration

JobState: TypeAlias = Literal["created", "retry", "active", "completed", "cancelled", "failed"]
JobStateFilter: TypeAlias = JobState | Literal["ready", "deferred", "blocked"]
"""A job's state, or what a `created` or `retry` job waits for: a worker, its start time or a parent."""
JobStatus: TypeAlias = Literal["ready", "deferred", "waiting", "blocked", "active", "completed", "failed", "cancelled"]
"""A job's state, with `created` and `retry` split by what the job waits for. `waiting` is for a signal or a call."""
JobOrder: TypeAlias = Literal["oldest", "newest", "last_finished"]
"""`oldest` and `newest` go by creation. `last_finished` lists only finished jobs, the latest to finish first."""
CheckKind: TypeAlias = Literal["departure", "input", "undeclared", "refused", "error", "unreadable"]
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
    step: str | None = None
    """The name of the step or wait whose error ended it."""


@dataclass(frozen=True, slots=True)
class JobCaller:
    """The job whose call has sent another."""

    queue: str
    id: str
    name: str
    """The call's name."""
    depth: int
    """The number of the called job's ancestors, from 1."""


@dataclass(frozen=True, slots=True)
class JobFailure:
    """A job that has ended without completing."""

    queue: str
    id: str
    reason: Literal["failed", "cancelled", "expired"]
    """`expired` means that its retention ended."""
    error: Wire
    """Its stored error. It always has `message`, and after an exception also `name` and `stack`."""


@dataclass(frozen=True, slots=True)
class JobWorkflow:
    """The workflow that has stored a job's first step. Only workers with at least its version run the job."""

    name: str
    version: int


@dataclass(frozen=True, slots=True)
class JobRepair:
    """A retry from a step, or with a new input."""

    time: datetime
    from_step: str | None
    discarded_count: int
    input_changed: bool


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
    batch_id: str | None = None
    """The batch of which it is a member or the final job."""
    caller: JobCaller | None = None
    cost: int | None = None
    """What each start uses of its queue's named limit. None means 1."""
    workflow: JobWorkflow | None = None
    warnings: tuple[str, ...] = ()
    """The first five cases in which a task's steps may have gone wrong, such as a renamed step."""
    repairs: tuple[JobRepair, ...] = ()
    """The last ten, oldest first."""
    task: str | None = None
    """The name in its payload if a worker has declared that, or else its queue's. None from a server up to 0.5.0."""
    status: JobStatus | None = None
    """None from a server up to 0.5.0."""


@dataclass(frozen=True, slots=True)
class JobStep:
    """A stored step, sleep, wait or call of a job, or a signal that was sent to it."""

    number: int
    kind: Literal["run", "sleep", "wait", "signal", "call"]
    name: str
    occurrence: int
    state: Literal["completed", "pending", "timed_out", "failed", "cancelled"]
    result: Any
    """As JSON, what a step returned, or the data of a wait's signal or of a pending signal."""
    start_time: datetime
    end_time: datetime | None
    deadline: datetime | None
    """When a sleep ends, a wait times out or a step is retried."""
    superseded: bool
    """Whether later runs ignore this outcome, and run the step or wait again."""
    order: int | None = None
    """The position at which the task received the outcome, from 1. It is 0 or None until that is stored."""
    error: Any = None
    """What a step raised, normally with `name`, `message` and `stack`."""
    tries: int | None = None
    """How often a step has run, if it has ever failed."""
    final: bool = False
    """Whether a step has failed after its own retries, so that no automatic retry runs it again."""
    signal_time: datetime | None = None
    """When the signal of a wait was sent."""
    signal_number: int | None = None
    call: Wire | None = None
    """For a call, its jobs by `total`, `started`, `completed` and `failed`, and the first one as `child`."""
    tries_refunded: int = 0
    """Those of its `tries` that used no retry, because a circuit breaker was open, or that preceded a manual retry."""
    optional: bool = False
    """Whether a workflow may leave it out, because a manual retry has reopened an earlier failure."""
    refused: bool = False
    """Whether it is a signal that did not fit its type in a workflow."""


@dataclass(frozen=True, slots=True)
class CheckProblem:
    """The sampled jobs of one workflow that have the same problem."""

    workflow: str
    queue: str
    kind: CheckKind
    step: str | None
    """For a departure or a refusal, the name of the step, sleep, wait or call."""
    count: int
    jobs: list[str]
    """Their IDs."""
    message: str
    """If it quotes an error, that is the first job's."""


@dataclass(frozen=True, slots=True)
class CheckReport:
    """The result of `check_waiting_jobs`."""

    checked: int
    """The number of sampled jobs, without those that have finished or were deleted meanwhile."""
    waiting: int
    """The number of waiting jobs from which they were sampled."""
    problems: list[CheckProblem]
    """The largest group first."""
    sampling: str
    """A sentence that describes the sample."""


@dataclass(frozen=True, slots=True)
class HeldGroup:
    id: str
    until: datetime


@dataclass(frozen=True, slots=True)
class Breaker:
    """A circuit breaker that is not closed."""

    group_id: str | None
    """None if it is that of the whole queue."""
    state: Literal["open", "recovering", "expired"]
    error: str
    open_time: datetime
    next_probe_time: datetime | None


@dataclass(frozen=True, slots=True)
class LimitGroup:
    id: str
    used: int


@dataclass(frozen=True, slots=True)
class LimitInfo:
    name: str
    max: int
    """A limit without a rate has the largest one, 10^12 per second."""
    per: float
    """In seconds."""
    per_group: bool
    count_resumes: bool
    queues: list[str]
    used: int
    """The cost in the current window. With `per_group`, that of the fullest group."""
    groups: tuple[LimitGroup, ...]
    """With `per_group`, the fullest."""
    held_until: datetime | None
    held_groups: tuple[HeldGroup, ...]
    """The first 100."""
    concurrency: int | None = None
    group_concurrency: int | None = None
    active: int | None = None
    """The jobs that count towards its concurrency. None if it has neither kind."""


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
    waiting_count: int = 0
    """The deferred jobs that wait for a signal or a call."""
    limit_held_until: datetime | None = None
    held_groups: tuple[HeldGroup, ...] = ()
    """The first 100."""
    breakers: tuple[Breaker, ...] = ()


@dataclass(frozen=True, slots=True)
class JobGroupStatus:
    """The jobs of one group in a queue."""

    id: str
    queued_count: int
    ready_count: int
    active_count: int
    ready_oldest_seconds: float | None
    """The longest wait among its next ready jobs, if it has any and that is known."""


@dataclass(frozen=True, slots=True)
class MemberCounts:
    """The members of a batch, by outcome."""

    total: int
    pending: int
    """Queued or active."""
    completed: int
    failed: int
    cancelled: int
    deleted: int
    """Deleted or expired while pending."""
    skipped: int = 0
    """Offered, but refused by an ID, a key or a policy. They are not part of `total`."""


class SkippedJob(TypedDict):
    """A job that did not become a member of its batch."""

    index: int
    """Its position among the jobs of the call."""
    queue: str
    reason: Literal["duplicate_id", "duplicate_key", "policy", "throttled"]
    existing_id: str


class BatchReport(TypedDict):
    """The outcome of adding jobs. It is JSON, so a step can store it with a handle."""

    skipped_count: int
    skipped: list[SkippedJob]
    """The first 1,000."""


@dataclass(frozen=True, slots=True)
class FinalJob:
    queue: str
    id: str
    state: JobState
    blocked: bool
    """Whether it waits for its batch."""


@dataclass(frozen=True, slots=True)
class JobBatchStatus:
    """A batch as it was when it was read."""

    id: str
    name: str | None
    state: Literal["open", "running", "finished", "cancelled"]
    on_parent_failure: Literal["block", "cancel", "run"]
    counts: MemberCounts
    final_job: FinalJob
    create_time: datetime
    update_time: datetime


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


def replay_of(step: Wire) -> Wire:
    """Returns what a worker has stored for a step's replay. Another client can have stored any JSON there."""
    replay = step.get("replay")
    return replay if isinstance(replay, dict) else {}


def task_name(job: Wire) -> str | None:
    name = job["data"].get("task") if isinstance(job["data"], dict) else None
    return name if isinstance(name, str) else None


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
                step=attempt.get("step"),
            )
            for attempt in job.get("attempts", [])
        ],
        logs=[line["text"] for line in job.get("logs", [])],
        raw=job,
        output_error=job.get("output_error"),
        batch_id=job.get("batch_id"),
        caller=read_caller(job),
        cost=job.get("cost"),
        workflow=JobWorkflow(**_declared(JobWorkflow, job["workflow"])) if job.get("workflow") else None,
        warnings=tuple(job.get("warnings", ())),
        repairs=tuple(map(_read_repair, job.get("repairs", ()))),
        task=job.get("task"),
        status=job.get("status"),
    )


def _read_repair(repair: Wire) -> JobRepair:
    return JobRepair(**_declared(JobRepair, repair | {"time": _time(repair, "time")}))


def read_caller(job: Wire) -> JobCaller | None:
    return JobCaller(**_declared(JobCaller, job["caller"])) if job.get("caller") else None


def read_step(step: Wire) -> JobStep:
    times = {
        name: datetime.fromisoformat(step[name])
        for name in step.keys() & {"start_time", "end_time", "deadline", "signal_time"}
    }
    defaults = dict.fromkeys(("superseded", "final", "optional", "refused"), False) | {"tries_refunded": 0}
    return JobStep(**_declared(JobStep, defaults | step | times))


def read_group(group: Wire) -> JobGroupStatus:
    return JobGroupStatus(**_declared(JobGroupStatus, group))


def read_counts(counts: Wire) -> MemberCounts:
    return MemberCounts(**_declared(MemberCounts, {"skipped": 0} | counts))


def read_batch(batch: Wire) -> JobBatchStatus:
    fields = _declared(JobBatchStatus, batch)
    fields["counts"] = read_counts(batch["counts"])
    fields["final_job"] = FinalJob(**_declared(FinalJob, batch["final_job"]))
    fields |= {name: datetime.fromisoformat(batch[name]) for name in ("create_time", "update_time")}
    return JobBatchStatus(**fields)


def _declared(record: type, fields: Wire) -> Wire:
    """Leaves out the fields that a newer server has added."""
    return {name: fields.get(name) for name in record.__annotations__}


def read_job_queue(queue: Wire) -> JobQueueInfo:
    # An older server does not count redriven or waiting jobs.
    status = {"redriven_count": 0, "waiting_count": 0} | queue["status"]
    counts = {name: status[name] for name in JobQueueInfo.__annotations__ if name.endswith("_count")}
    return JobQueueInfo(
        name=queue["id"],
        **counts,
        paused=status["paused"],
        why=status["why"]["detail"],
        raw=queue,
        limit_held_until=_time(status, "limit_held_until"),
        held_groups=_held_groups(status),
        breakers=tuple(map(_read_breaker, status.get("breakers", []))),
    )


def read_limit(limit: Wire) -> LimitInfo:
    fields = _declared(LimitInfo, limit)
    fields["per"] = parse_duration(limit["per"])
    fields["groups"] = tuple(LimitGroup(each["id"], each["used"]) for each in limit.get("groups", []))
    fields["held_until"] = _time(limit, "held_until")
    fields["held_groups"] = _held_groups(limit)
    return LimitInfo(**fields)


def _read_breaker(breaker: Wire) -> Breaker:
    times = {name: _time(breaker, name) for name in ("open_time", "next_probe_time")}
    return Breaker(**_declared(Breaker, breaker | times))


def _held_groups(fields: Wire) -> tuple[HeldGroup, ...]:
    return tuple(HeldGroup(each["id"], datetime.fromisoformat(each["until"])) for each in fields.get("held_groups", []))


def _time(fields: Wire, name: str) -> datetime | None:
    return datetime.fromisoformat(fields[name]) if name in fields else None
