"""The errors of failed calls, and those that a task raises to choose what happens next."""

import math
import re
import reprlib
from collections.abc import Iterable
from datetime import timedelta
from typing import Any, Literal, NamedTuple, TypeAlias, get_args

from ._running import encoded_attempts, jobs_with_codec, running

Hold: TypeAlias = Literal["queue", "group", "limit"]


class MillpondError(Exception):
    """A call that the server refused, that got no response, or whose arguments the SDK rejected."""

    reason: str | None = None
    """The case of the code, if the server names one, such as `role_refused`."""

    def __init__(
        self,
        code: str,
        message: str,
        *,
        status: int | None = None,
        reason: str | None = None,
        field: str | None = None,
        value: str | None = None,
        limit: str | None = None,
        retryable: bool = False,
        effect: Literal["none", "unknown"] = "none",
        retry_after: float | None = None,
    ) -> None:
        super().__init__(code, message)
        self.code = code
        self.message = message
        self.status = status
        if reason is not None:
            self.reason = reason
        self.field = field
        self.value = value
        self.limit = limit
        self.retryable = retryable
        self.effect = effect
        """What the call stored: nothing, or possibly some or all of it."""
        self.retry_after = retry_after
        """The seconds to wait before a retry."""
        self.sent_count = 0
        """After `enqueue_all`: the number of leading jobs that were sent."""

    def __str__(self) -> str:
        return self.message


class JobFailedError(MillpondError):
    """The awaited job failed for good."""

    output: Any = None
    """The stored error, normally with `name`, `message` and `stack`."""


class JobCancelledError(MillpondError):
    """The awaited job was cancelled."""


class ResultTimeoutError(MillpondError):
    """The awaited job did not finish in time. It is not affected."""


class CodecError(MillpondError):
    """A value cannot be encoded or decoded, as with a wrong key or a missing codec."""


class TerminalError(Exception):
    """Fails the job without its remaining retries."""


class Departure(NamedTuple):
    """The facts by which a check of waiting jobs groups departures."""

    cause: Literal["missing_step", "other_children", "refused_signal", "unfit_outcome", "steps_of_task"]
    step: str | None


class DepartureError(TerminalError):
    """A workflow's run has not repeated its stored steps. The job waits ten minutes for another release, then fails."""

    _departure = Departure("steps_of_task", None)


class InvalidReportError(MillpondError, TerminalError):
    """`emit` or `progress` got a value that cannot be stored. Uncaught, it fails the job without a retry."""


class SignalTimeoutError(TerminalError):
    """A wait for a signal has timed out. Uncaught, it fails the job for good. A manual retry waits again."""


class CallError(TerminalError):
    """A called job has ended without completing. Uncaught, it fails the caller for good. A manual retry runs both.

    Its cause is what `result()` would raise.
    """

    def __init__(
        self,
        message: str,
        *,
        call: str = "",
        queue: str = "",
        id: str = "",
        index: int = 0,
        state: Literal["failed", "cancelled", "expired", "deleted"] = "failed",
        output: Any = None,
        failed_count: int = 1,
    ) -> None:
        super().__init__(message)
        self.call = call
        """The call's name."""
        self.queue = queue
        self.id = id
        self.index = index
        """The job's position in the call."""
        self.state = state
        self.output = output
        """The job's stored error, normally with `name`, `message` and `stack`."""
        self.failed_count = failed_count
        """The number of the call's jobs that did not complete."""


class CallTimeoutError(TerminalError):
    """A call has timed out. Uncaught, it fails the caller for good. A manual retry waits again."""

    def __init__(self, message: str, *, call: str = "") -> None:
        super().__init__(message)
        self.call = call
        """The call's name."""


class JobSuspended(BaseException):
    """Ends a task's run at a sleep or wait, or between steps. The job is suspended even if the task catches this."""


class RetryAfterError(Exception):
    """Fails the attempt. If a retry is left, it runs after `delay`."""

    def __init__(self, message: str, *, delay: float | timedelta) -> None:
        super().__init__(message)
        self.delay = delay_seconds(delay)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self).__new__, (type(self), *self.args), vars(self)


class SnoozeError(Exception):
    """Runs the job again after `delay`, without using an attempt.

    `hold` also holds its queue, its group or all queues of its limit that long, up to 14 days.
    The worker warns if the job has no such group or limit. `hold_queue` means `hold="queue"`.
    """

    # For the pickles and stored errors of 0.4.0.
    hold: Hold | None = None

    def __init__(self, delay: float | timedelta, *, hold: Hold | None = None, hold_queue: bool = False) -> None:
        if hold not in (None, *get_args(Hold)):
            raise invalid_field("hold", hold, "queue, group or limit")
        if hold_queue and hold not in (None, "queue"):
            raise invalid_field("hold", hold, "queue, because hold_queue is set")
        super().__init__(delay)
        self.delay = delay_seconds(delay)
        self.hold = "queue" if hold_queue else hold
        self.hold_queue = self.hold == "queue"


class UnknownTaskError(Exception):
    """A job names a task that this worker does not have."""


class TaskInterrupted(BaseException):
    """Raised in a task before its process is killed, so that it can clean up. `except Exception` does not catch it."""


class TaskTimeout(TaskInterrupted):
    """The attempt has exceeded its `expire_in`, and fails even if the task catches this."""


_repr = reprlib.Repr()
_repr.maxstring = 100
_repr.maxother = 100
_SECONDS_MAX = 100 * 365 * 86400


def hides_values() -> bool:
    """Returns whether an error can become that of a job with a codec. Errors are stored without encoding."""
    job = running.get(None)
    # A thread that a task starts does not inherit its job.
    return job in jobs_with_codec if job else bool(encoded_attempts)


def invalid_field(field: str, value: object, expected: str) -> MillpondError:
    if hides_values():
        # The rest of a path can contain the keys of a dict.
        field = re.split(r"[.\[]", field)[0]
        return MillpondError("invalid_field", f"{field} has an invalid value, expected {expected}", field=field)
    try:
        shown = _repr.repr(value)
    except ValueError:
        shown = "too large to show"
    return MillpondError("invalid_field", f"{field} is {shown}, expected {expected}", field=field, value=shown)


def leaves(error: BaseException) -> list[BaseException]:
    """Returns the members of a group at any depth, or else the error itself."""
    if isinstance(error, BaseExceptionGroup):
        return [leaf for member in error.exceptions for leaf in leaves(member)]
    return [error]


def chosen_outcome(error: BaseException) -> TerminalError | RetryAfterError | SnoozeError | None:
    """Returns the error that chooses what happens to the job, which a TaskGroup may have wrapped."""
    errors = [error] if isinstance(error, TerminalError | RetryAfterError | SnoozeError) else leaves(error)
    for each in errors:
        if isinstance(each, TerminalError):
            return each
    # A snooze uses no attempt, so it must not hide a failure.
    snoozes = [each for each in errors if isinstance(each, SnoozeError)]
    if len(snoozes) == len(errors):
        return max(snoozes, key=lambda each: each.delay)
    return max(
        (each for each in errors if isinstance(each, RetryAfterError)), key=lambda each: each.delay, default=None
    )


def holds_of(errors: Iterable[BaseException]) -> dict[Hold, float]:
    """Returns the seconds of the longest hold of each scope that these errors, or their members, ask for."""
    holds: dict[Hold, float] = {}
    for snooze in (leaf for error in errors for leaf in leaves(error) if isinstance(leaf, SnoozeError)):
        # Middleware or a subclass can have set `hold_queue`.
        if hold := snooze.hold or ("queue" if snooze.hold_queue else None):
            holds[hold] = max(snooze.delay, holds.get(hold, 0))
    return holds


def output_unavailable(id: str, output: object, why: str) -> MillpondError:
    # A key without payloads gets a placeholder for the output.
    ending = "with an output, but" if output == {"$hidden": True} else "without its output:"
    return MillpondError("output_unavailable", f"job {id} completed {ending} {why}", value=id)


def name_role(error: MillpondError, subject: str, roles: str) -> None:
    """Rewords the server's refusal of a key's role, which names a request that the application did not write."""
    role = _refused_role(error)
    if role and role not in roles:
        error.message = f"{subject} needs a key with --role {roles}, but this key has the role {role}"


def _refused_role(error: MillpondError) -> str | None:
    if error.reason == "role_refused":
        return error.value
    # A server before 0.6.0 names the role only in its message.
    refusal = re.search(r"the role (\w+) does not permit", error.message)
    return refusal[1] if refusal and error.code == "credential_scope" else None


def seconds(field: str, value: object) -> float:
    """Validates a duration and returns it in seconds."""
    number = value.total_seconds() if isinstance(value, timedelta) else value
    if isinstance(number, bool) or not isinstance(number, int | float) or not 0 <= number <= _SECONDS_MAX:
        raise invalid_field(field, value, "seconds or a timedelta, from 0 to 100 years")
    return number


def delay_seconds(value: object, field: str = "delay") -> float:
    """A negative delay is 0, because it is often computed from a time that can have just passed."""
    number = value.total_seconds() if isinstance(value, timedelta) else value
    return 0 if isinstance(number, int | float) and -math.inf < number < 0 else seconds(field, value)
