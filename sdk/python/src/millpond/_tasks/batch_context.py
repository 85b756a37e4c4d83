"""The current job while a batch handler runs several."""

from collections.abc import Sequence
from typing import Any

from .._context import JobContext


class BatchHandlerContext(JobContext):
    """It acts as the first job, but is cancelled only with the whole call."""

    def __init__(self, members: Sequence[JobContext]) -> None:
        self._members = tuple(members)
        first = members[0]
        super().__init__(first._client, first._job, first._report, first._rules, first._tasks)
        self.batch = first.batch

    @property
    def jobs(self) -> Sequence[JobContext]:
        return self._members

    @property
    def data(self) -> Any:
        return self._members[0].data

    @data.setter
    def data(self, value: Any) -> None:
        self._members[0].data = value
