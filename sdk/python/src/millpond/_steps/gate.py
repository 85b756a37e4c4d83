"""Whether the steps of a run may go on. A verdict is the exception that ends the run, even if the task catches it."""

import threading
from collections.abc import Callable
from typing import NoReturn, TypeVar

from .._attempt.state import AttemptState
from .._errors import JobSuspended, MillpondError, TaskInterrupted, TerminalError
from .._operation import Operation
from .._records import Wire
from .._stores.steps import StaleLease
from .call import current_task

T = TypeVar("T")


class Gate:
    def __init__(self, attempt: AttemptState) -> None:
        self.lock = threading.RLock()
        """Guards all the state of the run. It is never held during I/O."""
        self.verdict: BaseException | None = None
        self.refused_step: str | None = None
        """The name of the step, sleep, wait or call, if the verdict refuses one."""
        self.refusal: MillpondError | None = None
        """The verdict, if it ends the attempt in place of a step's repeat, which the job's retry makes up for."""
        self.release: Wire = {}
        """The fields of `:release` for a suspension."""
        self.snoozes: list[BaseException] = []
        """Those of steps with `retries`. The task never sees them, so their holds apply however it ends."""
        self.is_stale = False
        self.attempt = attempt

    @property
    def is_open(self) -> bool:
        return not self.verdict and self.attempt.is_running

    @property
    def is_suspended(self) -> bool:
        return isinstance(self.verdict, JobSuspended)

    def check_verdict(self) -> None:
        """Raises only a `BaseException`, because a loop that retries a step after any `Exception` would never end."""
        if self.verdict:
            _stop_branch(self.verdict if self.is_suspended else TaskInterrupted(str(self.verdict)))
        if self.attempt.notice_cancellation():
            _stop_branch(TaskInterrupted(self.attempt.cause))

    def check_open(self) -> None:
        self.check_verdict()
        if self.attempt.has_ended:
            _stop_branch(TaskInterrupted("a step, sleep or wait cannot go on after its task has ended"))

    def halt(self, verdict: BaseException, step: str | None = None) -> NoReturn:
        with self.lock:
            if self.verdict:
                self.check_verdict()
            self.verdict = verdict
            self.refused_step = step
        if self.attempt.rules.is_workflow:
            # Its `except` blocks compensate for failed steps, so they must not see this.
            self.check_verdict()
        _stop_branch(verdict)

    def fail(self, message: str, step: str | None = None) -> NoReturn:
        self.halt(TerminalError(message), step)

    def refuse(self, message: str, cause: BaseException | None) -> NoReturn:
        error = MillpondError("invalid_state", message)
        error.__cause__ = cause
        self.refusal = self.refusal or error
        self.halt(error)

    def add_snooze(self, error: BaseException) -> None:
        self.snoozes.append(error)

    def suspend(self, reason: str, release: Wire) -> NoReturn:
        with self.lock:
            self.check_open()
            self.release = release
            self.halt(JobSuspended(reason))

    def replace_verdict(self, verdict: BaseException | None) -> None:
        self.verdict = verdict

    def resume_at_once(self) -> None:
        self.release = {}

    def resume_after(self, delay: str) -> None:
        self.release = self.release | {"resume_after": delay}

    def checked(self, subject: str, convert: Callable[[], T], step: str | None = None) -> T:
        try:
            return convert()
        except Exception as error:  # noqa: BLE001 - a model's own validator or serializer can raise anything
            self.fail(f"{subject} {error}", step)

    def guard(self, request: Operation[T]) -> Operation[T]:
        """An error of the store fails the attempt. The task must not take it for a failure of the step's function."""
        try:
            return (yield from request)
        except TerminalError as refusal:
            self.halt(refusal)
        except Exception as error:
            with self.lock:
                self.is_stale |= isinstance(error, StaleLease)
                if self.is_stale and not self.attempt.is_cancelled:
                    self.attempt.cancel("the job lost its lease", may_time_out=False)
                if not self.verdict and not self.attempt.is_cancelled:
                    self.verdict = error
                self.check_verdict()
            raise


def _stop_branch(error: BaseException) -> NoReturn:
    """The task may end without awaiting this branch, which asyncio would log as an error."""
    if task := current_task():
        task.add_done_callback(lambda done: done.cancelled() or done.exception())
    raise error from error.__cause__
