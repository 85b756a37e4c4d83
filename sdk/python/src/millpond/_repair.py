"""A retry from a step, or with a corrected input."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol, runtime_checkable

from ._client import Client
from ._errors import MillpondError, invalid_field
from ._middleware import around_send
from ._operation import Operation
from ._options import given
from ._records import Wire
from ._stores.steps import lacks_route

_OPTIONS = {"data": "input", "data.task": "input.task", "from_step_number": "from_step"}
"""By the request's field, the option that has another name."""


@runtime_checkable
class PreparedInput(Protocol):
    """A `PreparedJob`, whose module imports that of the handles."""

    @property
    def queue(self) -> str: ...

    @property
    def fields(self) -> Wire: ...

    @property
    def _given(self) -> frozenset[str]: ...


@dataclass(frozen=True, slots=True)
class Repair:
    from_step: str | int | None
    input: PreparedInput | None
    discard: Sequence[str] | None

    @property
    def is_requested(self) -> bool:
        return any(each is not None for each in (self.from_step, self.input, self.discard))

    def check(self, client: Client, queue: str, *, steps: object, discard_steps: bool) -> None:
        step = self.from_step
        names = self.discard
        if step is None and self.input is None:
            raise invalid_field("discard", names, "it with from_step or input")
        if steps is not None:
            raise invalid_field("steps", steps, "none with from_step or input")
        if discard_steps:
            raise invalid_field("discard_steps", discard_steps, "none with from_step or input")
        if not (step is None or isinstance(step, str) or (type(step) is int and step >= 0)):
            raise invalid_field("from_step", step, "the name or number of a step")
        if not (names is None or (isinstance(names, list | tuple) and all(isinstance(each, str) for each in names))):
            raise invalid_field("discard", names, "a list with the names of steps")
        if self.input is not None:
            _check_input(self.input, queue)
        if client.is_inline:
            option = "input" if step is None else "from_step"
            message = f"{option} is not supported with inline=True, which keeps steps in memory; use a TestServer"
            raise MillpondError("invalid_field", message, field=option)

    def send(self, client: Client, job_path: str, handle: object) -> Operation[object]:
        """An input passes the send middleware, which may change a payload for its task, and which gets the handle."""
        step = {"from_step_number" if isinstance(self.from_step, int) else "from_step": self.from_step}
        body = given(**step, discard=self.discard or None)
        if self.input is None:
            return _post(client, job_path, body)

        def post(jobs: list[Wire]) -> Operation[object]:
            yield from _post(client, job_path, body | client.coder.encode_job({"data": jobs[0]["data"]}))
            return [handle]

        return around_send(client.middleware.send, [self.input.queue], [{"data": self.input.fields["data"]}], post)


def _check_input(job: object, queue: str) -> None:
    if not isinstance(job, PreparedInput):
        # The value is left out, because a codec may have to protect it.
        problem = f"is a {type(job).__name__}, expected the result of the task's or the queue's prepare()"
    elif job.queue != queue:
        problem = f"is prepared for the queue {job.queue}, expected the job's queue, {queue}"
    elif job._given:
        problem = f"has the option {min(job._given)}, expected none, because the job keeps its options"
    else:
        return
    raise MillpondError("invalid_field", f"input {problem}", field="input")


def _post(client: Client, job_path: str, body: Wire) -> Operation[None]:
    try:
        yield from client.connection.request("POST", f"{job_path}:repair", body)
    except MillpondError as error:
        if lacks_route(error):
            error.message = f"a retry with from_step or input needs a Millpond server of 0.6.0 or later ({error})"
        elif error.field in _OPTIONS:
            error.message = error.message.replace(error.field, _OPTIONS[error.field], 1)
            error.field = _OPTIONS[error.field]
        raise
