"""The step whose function the current thread or coroutine runs."""

import hashlib
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import NamedTuple


@dataclass(frozen=True, slots=True)
class StepContext:
    job_id: str
    name: str
    occurrence: int
    """1 for the first use of the name."""
    idempotency_key: str
    """The same whenever this step runs again, until a retry discards its result or changes the job's input."""


class KeySource(NamedTuple):
    """What distinguishes a step's idempotency key among those of its job."""

    name: str
    occurrence: int
    """A step that retries an earlier call has that call's."""
    generation: int
    """How often a repair has discarded the step after it had completed."""

    @property
    def identity(self) -> str:
        return f"{self.occurrence}{self._suffix}/{self.name}"

    def idempotency_key(self, scope: str) -> str:
        return hashlib.sha256(f"{scope}{self._suffix}/{self.occurrence}/{self.name}".encode()).hexdigest()[:32]

    @property
    def _suffix(self) -> str:
        return f"#{self.generation}" if self.generation else ""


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
