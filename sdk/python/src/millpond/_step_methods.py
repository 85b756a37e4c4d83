"""The methods with which a task runs steps, sleeps and waits for signals."""

from abc import ABC
from collections.abc import Awaitable, Callable, Iterable, Mapping
from datetime import datetime
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, cast, overload

from ._errors import invalid_field, seconds
from ._operation import arun, run
from ._options import Duration
from ._step_options import RaceWinner, StepsWithOptions
from ._steps import waits
from ._steps.rules import StepOptions
from ._steps.step import run_step
from ._steps.task_run import TaskRun

if TYPE_CHECKING:
    from typing_extensions import deprecated
else:

    def deprecated(_):
        """Only type checkers report a deprecation, because test suites turn warnings into errors."""
        return lambda function: function


K = TypeVar("K")
P = ParamSpec("P")
R = TypeVar("R")


class StepMethods(ABC):  # `JobContext.register` accepts a test's double.
    _run: TaskRun

    def step(self, name: str, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Calls the function and stores its result, or returns the result that an earlier run of the job has stored.

        In a workflow, the step retries by itself, and `WorkflowContext` has the other rules. In a task:

        A result that the task uses must be JSON, a job's handle, or a small enum, dataclass or model, unless it has a
        type: see `using`. An exception that the task handles is stored too, and raised again in later runs.

        `astep` calls its function on the event loop, so pass a blocking one as `lambda: asyncio.to_thread(function)`.
        The worker warns if the arguments of a repeated name differ from the stored step's.

        An error whose message quotes a step's error passes on the latest failure with that message. A stored error's
        message is redacted even where it has a cursor such as `page_token`. The worker warns of a redacted attribute.
        """
        return cast(R, run(run_step(*self._run.blocking("step"), StepOptions(), name, function, args, kwargs)))

    async def astep(self, name: str, function: Callable[P, Awaitable[R]], /, *args: P.args, **kwargs: P.kwargs) -> R:
        return cast(R, await arun(run_step(*self._run.awaited(), StepOptions(), name, function, args, kwargs)))

    def using(
        self,
        *,
        retries: int | None = None,
        retry_delay: Duration | None = None,
        result_type: object = None,
        circuit_breaker: bool = True,
        discard_failed_chunks: bool = False,
    ) -> StepsWithOptions:
        """Returns `step` and `astep` with options.

        `retries`, from 0, are spent before the task sees the step's error, which is then final. Between them the job is
        suspended for `retry_delay`, by default its own delay and backoff. Pydantic converts the result to `result_type`,
        which in a typed task defaults to the function's return annotation.

        With `circuit_breaker=False`, the queue's breaker neither counts nor refunds the step's failures, so the task
        reaches its fallback. `discard_failed_chunks` removes the chunks of a try that raises or that asyncio cancels.
        """
        others = StepOptions(
            result_type=result_type, circuit_breaker=circuit_breaker, discard_failed_chunks=discard_failed_chunks
        )
        return self._using(retries, retry_delay, others)

    def _using(self, retries: int | None, retry_delay: Duration | None, others: StepOptions) -> StepsWithOptions:
        steps = self._run.use_steps()

        def check() -> StepOptions:
            needs_retries = retry_delay is not None and steps.rules.default_retries is None
            if (retries is not None or needs_retries) and (type(retries) is not int or retries < 0):
                raise invalid_field("retries", retries, "an integer of at least 0")
            for name in ("circuit_breaker", "discard_failed_chunks"):
                if not isinstance(value := getattr(others, name), bool):
                    raise invalid_field(name, value, "True or False")
            delay = None if retry_delay is None else seconds("retry_delay", retry_delay)
            return others._replace(retries=retries, retry_delay=delay)

        return StepsWithOptions(self._run, steps.gate.checked("using():", check))

    def sleep_for(self, name: str, duration: Duration) -> None:
        """Suspends the job, without using a slot or an attempt. The task then runs again from the top."""
        run(waits.sleep(*self._run.blocking("sleep_for"), name, duration))

    async def asleep_for(self, name: str, duration: Duration) -> None:
        await arun(waits.sleep(*self._run.awaited(), name, duration))

    def sleep_until(self, name: str, time: datetime) -> None:
        """Suspends the job until a time, which needs a time zone."""
        run(waits.sleep_until(*self._run.blocking("sleep_until"), name, time))

    async def asleep_until(self, name: str, time: datetime) -> None:
        await arun(waits.sleep_until(*self._run.awaited(), name, time))

    @overload
    def receive_signal(self, name: str, *, timeout: Duration | None = None, type: type[R]) -> R: ...
    @overload
    def receive_signal(self, name: str, *, timeout: Duration | None = None, type: object = None) -> Any: ...
    def receive_signal(self, name: str, *, timeout: Duration | None = None, type: object = None) -> Any:
        """Suspends the job until it has a signal of this name, and returns the data.

        Pydantic converts that to `type`, or to its type in the task's `signals`. Raises `SignalTimeoutError` after
        `timeout`, or `TerminalError` if the data does not fit. Uncaught, either fails the job without a retry.
        """
        return run(waits.receive(*self._run.blocking("receive_signal"), [name], timeout, type))[1]

    @overload
    async def areceive_signal(self, name: str, *, timeout: Duration | None = None, type: type[R]) -> R: ...
    @overload
    async def areceive_signal(self, name: str, *, timeout: Duration | None = None, type: object = None) -> Any: ...
    async def areceive_signal(self, name: str, *, timeout: Duration | None = None, type: object = None) -> Any:
        return (await arun(waits.receive(*self._run.awaited(), [name], timeout, type)))[1]

    def receive_first_signal(self, names: Iterable[str], *, timeout: Duration | None = None) -> RaceWinner[str, Any]:
        """Returns the name and data of the first signal with one of these names. Other signals stay for later waits."""
        steps, lane = self._run.blocking("receive_first_signal")
        return RaceWinner(*run(waits.receive(steps, lane, waits.signal_names(steps, names), timeout, None)))

    async def areceive_first_signal(
        self, names: Iterable[str], *, timeout: Duration | None = None
    ) -> RaceWinner[str, Any]:
        listed = waits.signal_names(self._run.use_steps(), names)
        return await self.race({name: self.areceive_signal(name, timeout=timeout) for name in listed})

    @overload
    async def race(self, contestants: Mapping[K, Awaitable[R]], /) -> RaceWinner[K, R]: ...
    @overload
    async def race(self, contestants: Iterable[Awaitable[R]], /) -> R: ...
    async def race(self, contestants: Mapping[Any, Awaitable[R]] | Iterable[Awaitable[R]], /) -> Any:
        """Returns the first result, with its key for a dict, or raises the first error. Every run has the same winner.

        The other coroutines are cancelled, which ends their sleeps and waits. A task that is passed in goes on.
        """
        if isinstance(contestants, Mapping):
            return RaceWinner(*await waits.race(self._run.use_steps(), contestants))
        return (await waits.race(self._run.use_steps(), dict(enumerate(contestants))))[1]

    @deprecated("Use sleep_for() or sleep_until().")
    def sleep(self, name: str, duration: Duration | datetime) -> None:
        """Deprecated: use `sleep_for` or `sleep_until`, which store the same step."""
        run(waits.sleep(*self._run.blocking("sleep"), name, duration))

    @deprecated("Use asleep_for() or asleep_until().")
    async def asleep(self, name: str, duration: Duration | datetime) -> None:
        """Deprecated: use `asleep_for` or `asleep_until`, which store the same step."""
        await arun(waits.sleep(*self._run.awaited(), name, duration, is_deprecated=True))

    @overload
    def wait_for_signal(self, name: str, *, timeout: Duration | None = None, type: type[R]) -> R: ...
    @overload
    def wait_for_signal(self, name: str, *, timeout: Duration | None = None, type: object = None) -> Any: ...
    @deprecated("Use receive_signal().")
    def wait_for_signal(self, name: str, *, timeout: Duration | None = None, type: object = None) -> Any:
        """Deprecated: use `receive_signal`, which stores the same step."""
        return run(waits.receive(*self._run.blocking("wait_for_signal"), [name], timeout, type))[1]

    @overload
    async def await_for_signal(self, name: str, *, timeout: Duration | None = None, type: type[R]) -> R: ...
    @overload
    async def await_for_signal(self, name: str, *, timeout: Duration | None = None, type: object = None) -> Any: ...
    @deprecated("Use areceive_signal().")
    async def await_for_signal(self, name: str, *, timeout: Duration | None = None, type: object = None) -> Any:
        """Deprecated: use `areceive_signal`, which stores the same step."""
        return (await arun(waits.receive(*self._run.awaited(), [name], timeout, type, is_deprecated=True)))[1]
