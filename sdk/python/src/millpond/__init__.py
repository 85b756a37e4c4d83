"""Typed tasks, job queues, plain queues and topics on a Millpond server."""

# A module that defines a public class stays in this folder, because pickles and error reports contain its name.
from . import _old_pickles
from ._app import Millpond
from ._batch import JobBatch
from ._codec import Codec
from ._context import JobContext, current_job
from ._errors import (
    CallError,
    CallTimeoutError,
    CodecError,
    DepartureError,
    InvalidReportError,
    JobCancelledError,
    JobFailedError,
    JobSuspended,
    MillpondError,
    ResultTimeoutError,
    RetryAfterError,
    SignalTimeoutError,
    SnoozeError,
    TaskInterrupted,
    TaskTimeout,
    TerminalError,
    UnknownTaskError,
)
from ._events import CompletedEvent, FailureEvent, StartedEvent
from ._flow import Flow
from ._handle import JobHandle
from ._job_events import (
    ChunkEvent,
    DiscardEvent,
    GapEvent,
    JobEvent,
    PositionEvent,
    ProgressEvent,
    ResultEvent,
    StateEvent,
)
from ._job_queue import JobQueue
from ._limit import Limit
from ._middleware import OutgoingJob
from ._options import Duration, JobOptions, JobQueueOptions, QueueOptions, Schedule
from ._queue_task import QueueTask
from ._queues import ConsumerGroup, Queue, Topic
from ._records import (
    Attempt,
    Breaker,
    CheckProblem,
    CheckReport,
    HeldGroup,
    Job,
    JobBatchStatus,
    JobCaller,
    JobFailure,
    JobGroupStatus,
    JobOrder,
    JobQueueInfo,
    JobRepair,
    JobState,
    JobStateFilter,
    JobStatus,
    JobStep,
    JobWorkflow,
    LimitGroup,
    LimitInfo,
    MemberCounts,
    Message,
    SkippedJob,
)
from ._send import PreparedJob
from ._step_call import StepContext, current_step
from ._step_options import RaceWinner, StepsWithOptions
from ._task import Task
from ._version import __version__
from ._workflow import WorkflowContext, current_workflow

_old_pickles.install()

__all__ = [
    "Attempt",
    "Breaker",
    "CallError",
    "CallTimeoutError",
    "CheckProblem",
    "CheckReport",
    "ChunkEvent",
    "Codec",
    "CodecError",
    "CompletedEvent",
    "ConsumerGroup",
    "DepartureError",
    "DiscardEvent",
    "Duration",
    "FailureEvent",
    "Flow",
    "GapEvent",
    "HeldGroup",
    "InvalidReportError",
    "Job",
    "JobBatch",
    "JobBatchStatus",
    "JobCaller",
    "JobCancelledError",
    "JobContext",
    "JobEvent",
    "JobFailedError",
    "JobFailure",
    "JobGroupStatus",
    "JobHandle",
    "JobOptions",
    "JobOrder",
    "JobQueue",
    "JobQueueInfo",
    "JobQueueOptions",
    "JobRepair",
    "JobState",
    "JobStateFilter",
    "JobStatus",
    "JobStep",
    "JobSuspended",
    "JobWorkflow",
    "Limit",
    "LimitGroup",
    "LimitInfo",
    "MemberCounts",
    "Message",
    "Millpond",
    "MillpondError",
    "OutgoingJob",
    "PositionEvent",
    "PreparedJob",
    "ProgressEvent",
    "Queue",
    "QueueOptions",
    "QueueTask",
    "RaceWinner",
    "ResultEvent",
    "ResultTimeoutError",
    "RetryAfterError",
    "Schedule",
    "SignalTimeoutError",
    "SkippedJob",
    "SnoozeError",
    "StartedEvent",
    "StateEvent",
    "StepContext",
    "StepsWithOptions",
    "Task",
    "TaskInterrupted",
    "TaskTimeout",
    "TerminalError",
    "Topic",
    "UnknownTaskError",
    "WorkflowContext",
    "__version__",
    "current_job",
    "current_step",
    "current_workflow",
]
