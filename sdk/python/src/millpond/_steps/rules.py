"""The decisions that depend on what a task means by its calls and errors. The runner delegates them all."""

from functools import partial
from typing import Any, Protocol

from .._records import Wire
from .._step_call import StepContext
from .call import Call
from .lanes import Lane
from .raised import Raised


class IdempotencyKey(Protocol):
    identity: str
    """What is hashed into the key. A step that retries an earlier call has that call's."""

    def step_context(self) -> StepContext:
        """Returns the `current_step()` of one try."""

    def check_before_save(self) -> None:
        """Halts the run if a try must not start. The unsaved failures can still be discarded."""

    def check_after_save(self) -> None:
        """Does the same once they are stored, which shows whether the server is an older one."""


class StepRules(Protocol):
    """The rules for one run of a task."""

    def passed_on(self, error: BaseException, raised: Raised) -> list[Call]:
        """Returns the calls whose errors the task passes on by raising this one."""

    def is_unseen(self, call: Call) -> bool:
        """Returns whether no step has started since the task could see the error of this `job.call`."""

    def key_of(self, call: Call, function: partial[object], *, has_retries: bool) -> IdempotencyKey:
        """Chooses a step's key. It is called once for each `job.step`, also in a replay."""

    def describe_result(self, result: object, *, is_json: bool) -> Wire:
        """Returns the fields of `replay` from which `restore_result` rebuilds a result that has no stated type."""

    def restore_result(self, name: str, replay: Wire) -> Any:
        """Raises `Unsupported` if the task gets the stored JSON instead."""

    def describe_error(self, call: Call, error: BaseException) -> Wire:
        """Returns the fields of `replay` from which `restore_error` rebuilds the error."""

    def restore_error(self, call: Call) -> BaseException: ...

    def lacks_class(self, error: BaseException | None) -> bool:
        """Returns whether a restored error has only the base classes of the original."""

    def may_release(self, lanes: list[Lane]) -> bool:
        """Returns whether a stopping worker may release the job before a step that has no `retries`."""

    def note_start(self, kind: str, task: object) -> None:
        """Notes that a branch opens a step, sleep, wait or call, whether new or replayed."""

    def note_failure(self, call: Call, error: BaseException) -> None: ...

    def note_receipt(self, wait: Call) -> None: ...

    def free(self) -> None:
        """Drops its references to errors, which hold the task's variables."""
