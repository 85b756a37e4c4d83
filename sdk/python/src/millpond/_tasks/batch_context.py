"""The current job while a batch handler runs several."""

from collections.abc import Sequence
from typing import Any

from .._context import JobContext
from .._steps.task_run import TaskRun


class BatchHandlerContext(JobContext):
    """It acts as the first job, but is cancelled only with the whole call."""

    def __init__(self, task_run: TaskRun, members: Sequence[JobContext]) -> None:
        self._members = tuple(members)
        super().__init__(task_run)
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
