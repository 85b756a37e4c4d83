"""Calls the function of a step, and lets it know which step it is."""

import inspect
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class StepContext:
    job_id: str
    name: str
    occurrence: int
    """1 for the first use of the name."""
    idempotency_key: str
    """The same whenever this step runs again, until a retry discards the job's steps."""


running_step: ContextVar[StepContext | None] = ContextVar("millpond_step", default=None)


@dataclass(frozen=True, slots=True)
class StepTry:
    """One call of a step's function."""

    job_id: str
    identity: str
    """The same in every try that has the step's idempotency key, and after a retry that discards the steps."""
    number: int
    """1 for the first try."""
    added: dict[bytes, int] = field(default_factory=dict)
    """Counts the equal jobs that it has added to the job's batch."""


running_try: ContextVar[StepTry | None] = ContextVar("millpond_step_try", default=None)


def current_step() -> StepContext:
    """Returns the step whose function is calling."""
    if step := running_step.get():
        return step
    raise RuntimeError("current_step() works only in the function of a step")


@dataclass(slots=True)
class StepCall:
    step: StepContext
    identity: str
    try_number: int
    function: Callable[[], object]

    def run(self) -> object:
        token = running_step.set(self.step)
        try_token = running_try.set(StepTry(self.step.job_id, self.identity, self.try_number))
        try:
            return self.function()
        finally:
            running_try.reset(try_token)
            running_step.reset(token)

    async def arun(self) -> object:
        token = running_step.set(self.step)
        try_token = running_try.set(StepTry(self.step.job_id, self.identity, self.try_number))
        try:
            result = self.function()
            return await result if inspect.isawaitable(result) else result
        finally:
            running_try.reset(try_token)
            running_step.reset(token)
