"""The decisions that depend on what a task means by its calls and errors. The runner delegates them all."""

from collections.abc import Callable, Iterable
from enum import Enum, auto
from functools import partial
from typing import Any, NamedTuple, Protocol

from .._operation import Operation
from .._records import Wire
from .._step_call import KeySource, StepContext
from .call import Call
from .lanes import Lane
from .raised import Raised


class StepOptions(NamedTuple):
    retries: int | None = None
    retry_delay: float | None = None
    result_type: object = None
    circuit_breaker: bool = True
    discard_failed_chunks: bool = False
    discards_result: bool = False


class Change(Enum):
    """How the children of a call differ from those of an earlier run."""

    POSITIONS = auto()
    """Their number or order."""
    CONTENTS = auto()
    IDS = auto()


class StepResults(Protocol):
    def dump(self, result: object) -> tuple[Wire, str | None]:
        """Returns the fields to store, and what an older server would lose of them."""

    def load(self, entry: Wire) -> Any: ...


class IdempotencyKey(Protocol):
    source: KeySource

    def step_context(self) -> StepContext:
        """Returns the `current_step()` of one try."""

    def check_before_save(self) -> None:
        """Halts the run if a try must not start. The unsaved failures can still be discarded."""

    def check_after_save(self) -> None:
        """Does the same once they are stored, which shows whether the server is an older one."""


class StepRules(Protocol):
    """The rules for one run of a task."""

    default_retries: int | None
    holds_failures: bool
    """Whether a failed step or call is received in its stored form, and only when no other step is running."""
    stores_cancellations: bool
    """Whether a step that a timer has cancelled gets that as its outcome."""

    def passed_on(self, error: BaseException, raised: Raised) -> list[Call]:
        """Returns the calls whose errors the task passes on by raising this one."""

    def is_unseen(self, call: Call) -> bool:
        """Returns whether no step has started since the task could see the error of this `job.call`."""

    def key_of(self, call: Call, function: partial[object], *, has_retries: bool) -> IdempotencyKey:
        """Chooses a step's key. It is called once for each `job.step`, also in a replay."""

    def results_of(self, name: str, function: Callable[..., object], options: StepOptions) -> StepResults:
        """Fails the job for an invalid function or type, before the function has run."""

    def describe_error(self, call: Call, error: BaseException) -> Wire:
        """Returns the fields of `replay` from which `restore_error` rebuilds the error."""

    def restore_error(self, call: Call) -> BaseException: ...

    def lacks_class(self, error: BaseException | None) -> bool:
        """Returns whether a restored error has only the base classes of the original."""

    def may_release(self, lanes: list[Lane]) -> bool:
        """Returns whether a stopping worker may release the job before a step that has no `retries`."""

    def cause_in(self, lane: Lane) -> Call | None:
        """Returns the failure to which the next call is linked, so that its name is numbered apart from others."""

    def check_progress(self, call: Call | None) -> None:
        """Halts the run if it may not start or receive this call, or else be suspended or complete its job."""

    def check_children(self, name: str, change: Change, problem: str) -> None:
        """Halts the run if a call may not get the results of its stored children."""

    def check_optional(self, call: Call, raised: Raised) -> None:
        """Halts the run if an outcome from before a manual retry no longer fits the task's path."""

    def screen_signals(self, lane: Lane, wait: Call, load: Callable[[object], object]) -> Operation[None]:
        """Lets an unreceived wait exchange its signal, given the conversion that validates one."""

    def check_mismatch(self, name: str, problem: str) -> None:
        """Halts the run if the task may not get an error for a signal that does not fit its type."""

    def release_fields(self, waiting: Iterable[Call]) -> Wire:
        """Returns what a suspension at these calls adds to `:release`."""

    def note_begin(self) -> None:
        """Notes that this thread is about to call the task's function."""

    def check_end(self, error: Exception | None) -> None:
        """Halts the run if the task may not return here, or raise this error."""

    def note_start(self, lane: Lane, kind: str, names: list[str]) -> None:
        """Notes that a branch opens a step, sleep, wait or call, whether new or replayed. It can halt the run."""

    def note_failure(self, call: Call, error: BaseException) -> None: ...

    def note_receipt(self, wait: Call) -> None: ...

    def free(self) -> None:
        """Drops its references to errors, which hold the task's variables."""
