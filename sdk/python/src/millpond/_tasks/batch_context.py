"""The current job while a batch handler runs several."""

from collections.abc import Sequence
from typing import Any

from .._context import JobContext, run_of


class BatchHandlerContext(JobContext):
    """It acts as the first job, but is cancelled only with the whole call."""

    def __init__(self, members: Sequence[JobContext]) -> None:
        self._members = tuple(members)
        first = run_of(members[0]).attempt
        super().__init__(first.client, first.job, first.report, first.rules, first.tasks)
        self.batch = members[0].batch

    @property
    def jobs(self) -> Sequence[JobContext]:
        return self._members

    @property
    def data(self) -> Any:
        return self._members[0].data

    @data.setter
    def data(self, value: Any) -> None:
        self._members[0].data = value
