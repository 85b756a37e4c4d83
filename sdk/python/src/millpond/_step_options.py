"""What `job.using()` and a race return."""

from collections.abc import Awaitable, Callable
from typing import Generic, NamedTuple, ParamSpec, TypeVar, cast

from ._operation import arun, run
from ._steps.rules import StepOptions
from ._steps.step import run_step
from ._steps.task_run import TaskRun

K = TypeVar("K")
P = ParamSpec("P")
R = TypeVar("R")


class RaceWinner(NamedTuple, Generic[K, R]):
    key: K
    """The key of the winning entry, or the name of the first signal."""
    value: R


class StepsWithOptions:
    """The steps of a job, with the options of `job.using()`."""

    def __init__(self, task_run: TaskRun, options: StepOptions) -> None:
        self._run = task_run
        self._options = options

    def step(self, name: str, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
        return cast(R, run(run_step(*self._run.blocking("step"), self._options, name, function, args, kwargs)))

    async def astep(self, name: str, function: Callable[P, Awaitable[R]], /, *args: P.args, **kwargs: P.kwargs) -> R:
        return cast(R, await arun(run_step(*self._run.awaited(), self._options, name, function, args, kwargs)))
