"""The generators that an application wraps around sends and attempts. One generator suits blocking and async calls."""

import functools
import inspect
from collections.abc import Callable, Generator, Iterable, Sequence
from contextlib import ExitStack
from copy import deepcopy
from dataclasses import dataclass
from types import TracebackType
from typing import Any, Literal, Self, TypeAlias, TypeVar, cast

from ._errors import MillpondError, invalid_field
from ._operation import Operation
from ._options import JobOptions, from_wire, to_wire
from ._records import Wire
from ._wire.json import copy_json

S = TypeVar("S")
T = TypeVar("T")
Layer: TypeAlias = Callable[[S], Iterable[None]]
"""A generator function that yields once."""

# Handles and flows already refer to the ID.
_CHANGEABLE = JobOptions.__annotations__.keys() - {"id"}


@dataclass(slots=True)
class OutgoingJob:
    """A job that is about to be sent. Middleware can replace `data` and change `options`."""

    queue: str
    """The queue, or for `publish` the event."""
    data: Any
    options: JobOptions


def check_layer(kind: str, layer: Layer[S]) -> Layer[S]:
    if not inspect.isgeneratorfunction(cast(object, layer)):
        raise invalid_field(kind, layer, "a def that yields once, without async or @contextmanager")
    return layer


class Chain:
    """The layers around one call. Its block calls `enter` first, so that a layer's error reaches the outer layers."""

    def __init__(self, kind: Literal["send", "attempt"]) -> None:
        self.result: Any = None
        self._kind = kind
        # Created for the first layer, because most calls have none.
        self._stack: ExitStack | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, frames: TracebackType | None
    ) -> bool:
        return bool(self._stack and self._stack.__exit__(kind, error, frames))

    def enter(self, layers: Iterable[Layer[S]], subject: S) -> None:
        for layer in layers:
            steps = cast(Generator[None, Any, object], layer(subject))
            try:
                next(steps)
            except StopIteration:
                raise self._misuse("returned without yielding", "none") from None
            self._stack = self._stack or ExitStack()
            self._stack.push(functools.partial(self._resume, steps))

    def _resume(
        self, steps: Generator[None, Any, object], _: object, error: BaseException | None, frames: TracebackType | None
    ) -> bool:
        """Returns whether the layer has replaced the outcome with a result."""
        try:
            steps.send(self.result) if error is None else steps.throw(error)
        except StopIteration as end:
            if self._kind == "attempt" and end.value is not None:
                self.result = end.value
                return True
        except BaseException as raised:
            # A generator turns a passing StopIteration into a RuntimeError.
            if raised is not error and not (isinstance(error, StopIteration) and type(raised) is RuntimeError):
                raise
        else:
            steps.close()
            raise self._misuse("yielded twice", "unknown")
        if error is not None:
            error.with_traceback(frames)
        return False

    def _misuse(self, what: str, effect: Literal["none", "unknown"]) -> MillpondError:
        message = f"{self._kind} middleware {what}; it must yield once, or raise"
        return MillpondError("invalid_middleware", message, effect=effect)


def around_send(
    layers: Sequence[Layer[Sequence[OutgoingJob]]],
    queues: Sequence[str],
    jobs: list[Wire],
    send: Callable[[list[Wire]], Operation[T]],
) -> Operation[T]:
    """Calls `send` with the jobs as the middleware has left them. It gets copies, since a prepared job can be reused."""
    if not layers:
        return (yield from send(jobs))
    outgoing = tuple(map(outgoing_job, queues, map(deepcopy, jobs)))
    with Chain("send") as chain:
        chain.enter(layers, outgoing)
        chain.result = yield from send(list(map(_changed, queues, jobs, outgoing)))
    return cast(T, chain.result)


def outgoing_job(queue: str, job: Wire) -> OutgoingJob:
    options = from_wire({name: value for name, value in job.items() if name in JobOptions.__annotations__})
    return OutgoingJob(queue, job.get("data"), cast(JobOptions, options))


def _changed(queue: str, job: Wire, outgoing: OutgoingJob) -> Wire:
    changed = {name: value for name, value in job.items() if name not in _CHANGEABLE}
    changed |= to_wire(outgoing.options, JobOptions)
    if outgoing.queue != queue or changed.get("id") != job.get("id"):
        raise MillpondError("invalid_middleware", "send middleware cannot change the queue or the ID of a job")
    if "declared_options" in job:
        unchanged = (name for name in job["declared_options"] if name in changed and changed[name] == job[name])
        changed["declared_options"] = list(unchanged)
    if "data" in job or outgoing.data is not None:
        changed["data"] = copy_json("data", outgoing.data)
    return changed
