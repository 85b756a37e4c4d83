"""The events that a viewer of a job gets."""

from collections.abc import Iterator
from dataclasses import dataclass, field, fields
from datetime import datetime
from typing import Any, Generic, Literal, TypeAlias, TypeVar

from ._records import JobState, JobStatus, Wire
from ._wire.typed import Types

R_co = TypeVar("R_co", covariant=True)


@dataclass(frozen=True, slots=True)
class _Event:
    id: str
    """The value of `after` that continues with the next event."""


@dataclass(frozen=True, slots=True)
class StateEvent(_Event):
    state: JobState
    attempt: int
    waiting_for: Wire | None = None
    """The sleep, wait or call of a suspended job. Its `sleep` names one that races the wait or call, and ends first."""
    start_at: datetime | None = None
    """When a deferred job becomes ready."""
    type: Literal["state"] = "state"
    task: str | None = None
    """This and the next are as in a `Job`."""
    status: JobStatus | None = None


@dataclass(frozen=True, slots=True)
class PositionEvent(_Event):
    ahead: int
    """The number of jobs that start first. There are more if `capped`, and it is `estimated` in a fair queue."""
    capped: bool = False
    estimated: bool = False
    start_time: datetime | None = None
    """An estimate from the queue's recent rate."""
    type: Literal["position"] = "position"


@dataclass(frozen=True, slots=True)
class ProgressEvent(_Event):
    progress: Any = None
    type: Literal["progress"] = "progress"


@dataclass(frozen=True, slots=True)
class ChunkEvent(_Event):
    run: int
    source: str
    data: Any = None
    step: str | None = None
    type: Literal["chunk"] = "chunk"


@dataclass(frozen=True, slots=True)
class DiscardEvent(_Event):
    """The withdrawal of earlier chunks, whose code runs again."""

    sources: list[str] = field(default_factory=list)
    all: bool = False
    run: int | None = None
    type: Literal["discard"] = "discard"

    def covers(self, chunk: "ChunkEvent | GapEvent") -> bool:
        """Returns whether the viewer should remove this earlier chunk or gap."""
        return self.all or chunk.source in self.sources


@dataclass(frozen=True, slots=True)
class GapEvent(_Event):
    """The place of chunks that were not stored."""

    reason: Literal["dropped", "limit"]
    source: str
    type: Literal["gap"] = "gap"


@dataclass(frozen=True, slots=True)
class ResultEvent(_Event, Generic[R_co]):
    state: Literal["completed", "failed", "cancelled"]
    output: R_co | None = None
    """The result of a completed job."""
    error: Any = None
    """The stored error of a failed job, or the reason for a cancellation."""
    output_error: str | None = None
    """Why a completed job has no output: its worker could not store it."""
    type: Literal["result"] = "result"
    task: str | None = None
    """This and the next are as in a `Job`."""
    status: JobStatus | None = None


JobEvent: TypeAlias = (
    StateEvent | PositionEvent | ProgressEvent | ChunkEvent | DiscardEvent | GapEvent | ResultEvent[R_co]
)

_CLASSES: dict[str, type[JobEvent[Any]]] = {
    "state": StateEvent,
    "position": PositionEvent,
    "progress": ProgressEvent,
    "chunk": ChunkEvent,
    "discard": DiscardEvent,
    "gap": GapEvent,
    "result": ResultEvent,
}


def read_events(events: list[Wire], types: Types | None) -> Iterator[JobEvent[Any]]:
    """Skips the types and fields that a newer server has added."""
    for event in events:
        if not (kind := _CLASSES.get(event["type"])):
            continue
        values = {each.name: event[each.name] for each in fields(kind) if each.name in event}
        for name in values.keys() & {"start_at", "start_time"}:
            values[name] = datetime.fromisoformat(values[name])
        if kind is ResultEvent and event["state"] != "completed":
            values["error"] = values.pop("output", None)
        elif kind is ResultEvent and types and "output_error" not in event:
            values["output"] = types.load_result(event.get("output"))
        yield kind(**values)
