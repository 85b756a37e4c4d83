"""The arguments of one call."""

from collections.abc import Sequence
from typing import Any, NamedTuple

from .._errors import delay_seconds, invalid_field
from .._options import Duration, duration
from .._records import Wire
from .._send import PreparedJob, check_prepared

CHILDREN_MAX = 1_000_000


class CallRequest(NamedTuple):
    name: str
    jobs: Sequence[PreparedJob[Any]]
    timeout: Duration | None
    detached: bool
    return_exceptions: bool = False
    is_single: bool = False
    """Whether the task gets one result instead of a list."""

    def job_at(self, index: int) -> PreparedJob[Any] | None:
        """A call that a repair has kept can have more children than the new input gives. Those count as the last."""
        return self.jobs[min(index, len(self.jobs) - 1)] if self.jobs else None

    def checked_fields(self) -> Wire:
        """Returns the options in the format of `:call`."""
        if not isinstance(self.jobs, Sequence):
            raise invalid_field("jobs", self.jobs, "an iterable of prepared jobs")
        if len(self.jobs) > CHILDREN_MAX:
            raise ValueError(f"it exceeds the limit of {CHILDREN_MAX} jobs")
        for index, job in enumerate(self.jobs):
            check_prepared(job, "job" if self.is_single else f"jobs[{index}]")
        for option, value in (("detached", self.detached), ("return_exceptions", self.return_exceptions)):
            if not isinstance(value, bool):
                raise invalid_field(option, value, "True or False")
        fields: Wire = {"total": len(self.jobs), "detached": self.detached}
        if self.timeout is not None:
            fields["timeout"] = duration(delay_seconds(self.timeout, "timeout"))
        return fields
