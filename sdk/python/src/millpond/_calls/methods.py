"""The methods with which a task calls others."""

# A tuple is also an iterable, for which the result is a list.
# mypy: disable-error-code="overload-overlap"

import itertools
from collections.abc import Coroutine, Iterable
from typing import Any, Literal, TypeAlias, TypedDict, TypeVar, Unpack, cast, overload

from .._errors import CallError
from .._operation import arun, run
from .._options import Duration
from .._send import PreparedJob
from .._steps.task_run import TaskRun
from .request import CHILDREN_MAX, CallRequest
from .run import run_call

A = TypeVar("A")
B = TypeVar("B")
C = TypeVar("C")
D = TypeVar("D")
_Job: TypeAlias = PreparedJob[A]
_Async: TypeAlias = Coroutine[Any, Any, A]


class CallOptions(TypedDict, total=False):
    timeout: Duration | None
    """How long the jobs may take, with their time in the queue and their retries. Default: no limit."""
    detached: bool
    """Leaves the jobs running if the caller fails or is cancelled, or the call times out. Default: false."""


class CallMethods:
    _run: TaskRun

    def call(self, name: str, job: PreparedJob[A], /, *, timeout: Duration | None = None, detached: bool = False) -> A:
        """Sends the job once, suspends this one until it has ended, and returns its result.

        Raises `CallError` if it does not complete, or `CallTimeoutError` after `timeout`. Unless it is `detached`, the
        job is cancelled then, and when this one ends without completing.
        """
        request = CallRequest(name, [job], timeout, detached, is_single=True)
        return cast(A, run(run_call(*self._run.blocking("call"), request)))

    def acall(
        self, name: str, job: PreparedJob[A], /, *, timeout: Duration | None = None, detached: bool = False
    ) -> _Async[A]:
        return self._coroutine_for(CallRequest(name, [job], timeout, detached, is_single=True))

    @overload
    def call_all(
        self,
        name: str,
        jobs: tuple[_Job[A], _Job[B]],
        /,
        *,
        return_exceptions: Literal[False] = False,
        **options: Unpack[CallOptions],
    ) -> tuple[A, B]: ...
    @overload
    def call_all(
        self,
        name: str,
        jobs: tuple[_Job[A], _Job[B], _Job[C]],
        /,
        *,
        return_exceptions: Literal[False] = False,
        **options: Unpack[CallOptions],
    ) -> tuple[A, B, C]: ...
    @overload
    def call_all(
        self,
        name: str,
        jobs: tuple[_Job[A], _Job[B], _Job[C], _Job[D]],
        /,
        *,
        return_exceptions: Literal[False] = False,
        **options: Unpack[CallOptions],
    ) -> tuple[A, B, C, D]: ...
    @overload
    def call_all(
        self,
        name: str,
        jobs: tuple[_Job[A], ...],
        /,
        *,
        return_exceptions: Literal[False] = False,
        **options: Unpack[CallOptions],
    ) -> tuple[A, ...]: ...
    @overload
    def call_all(
        self,
        name: str,
        jobs: Iterable[_Job[A]],
        /,
        *,
        return_exceptions: Literal[False] = False,
        **options: Unpack[CallOptions],
    ) -> list[A]: ...
    @overload
    def call_all(
        self, name: str, jobs: tuple[_Job[A], _Job[B]], /, *, return_exceptions: bool, **options: Unpack[CallOptions]
    ) -> tuple[A | CallError, B | CallError]: ...
    @overload
    def call_all(
        self,
        name: str,
        jobs: tuple[_Job[A], _Job[B], _Job[C]],
        /,
        *,
        return_exceptions: bool,
        **options: Unpack[CallOptions],
    ) -> tuple[A | CallError, B | CallError, C | CallError]: ...
    @overload
    def call_all(
        self,
        name: str,
        jobs: tuple[_Job[A], _Job[B], _Job[C], _Job[D]],
        /,
        *,
        return_exceptions: bool,
        **options: Unpack[CallOptions],
    ) -> tuple[A | CallError, B | CallError, C | CallError, D | CallError]: ...
    @overload
    def call_all(
        self, name: str, jobs: tuple[_Job[A], ...], /, *, return_exceptions: bool, **options: Unpack[CallOptions]
    ) -> tuple[A | CallError, ...]: ...
    @overload
    def call_all(
        self, name: str, jobs: Iterable[_Job[A]], /, *, return_exceptions: bool, **options: Unpack[CallOptions]
    ) -> list[A | CallError]: ...
    def call_all(
        self,
        name: str,
        jobs: Iterable[_Job[Any]],
        /,
        *,
        timeout: Duration | None = None,
        detached: bool = False,
        return_exceptions: bool = False,
    ) -> Any:
        """Calls up to 1,000,000 jobs as one step, and returns their results in order: a list, or a tuple for a tuple.

        Once all have ended, it raises the `CallError` of the first that did not complete. With `return_exceptions`,
        each such error takes the place of a result instead. Every run must pass the same jobs in the same order: sort
        a set, and read a query in a step.

        An iterable is read whole. A tuple keeps up to four types. A full disk snoozes the job for 5 s.
        """
        request = CallRequest(name, _listed(jobs), timeout, detached, return_exceptions)
        return run(run_call(*self._run.blocking("call_all"), request))

    @overload
    def acall_all(
        self,
        name: str,
        jobs: tuple[_Job[A], _Job[B]],
        /,
        *,
        return_exceptions: Literal[False] = False,
        **options: Unpack[CallOptions],
    ) -> _Async[tuple[A, B]]: ...
    @overload
    def acall_all(
        self,
        name: str,
        jobs: tuple[_Job[A], _Job[B], _Job[C]],
        /,
        *,
        return_exceptions: Literal[False] = False,
        **options: Unpack[CallOptions],
    ) -> _Async[tuple[A, B, C]]: ...
    @overload
    def acall_all(
        self,
        name: str,
        jobs: tuple[_Job[A], _Job[B], _Job[C], _Job[D]],
        /,
        *,
        return_exceptions: Literal[False] = False,
        **options: Unpack[CallOptions],
    ) -> _Async[tuple[A, B, C, D]]: ...
    @overload
    def acall_all(
        self,
        name: str,
        jobs: tuple[_Job[A], ...],
        /,
        *,
        return_exceptions: Literal[False] = False,
        **options: Unpack[CallOptions],
    ) -> _Async[tuple[A, ...]]: ...
    @overload
    def acall_all(
        self,
        name: str,
        jobs: Iterable[_Job[A]],
        /,
        *,
        return_exceptions: Literal[False] = False,
        **options: Unpack[CallOptions],
    ) -> _Async[list[A]]: ...
    @overload
    def acall_all(
        self, name: str, jobs: tuple[_Job[A], _Job[B]], /, *, return_exceptions: bool, **options: Unpack[CallOptions]
    ) -> _Async[tuple[A | CallError, B | CallError]]: ...
    @overload
    def acall_all(
        self,
        name: str,
        jobs: tuple[_Job[A], _Job[B], _Job[C]],
        /,
        *,
        return_exceptions: bool,
        **options: Unpack[CallOptions],
    ) -> _Async[tuple[A | CallError, B | CallError, C | CallError]]: ...
    @overload
    def acall_all(
        self,
        name: str,
        jobs: tuple[_Job[A], _Job[B], _Job[C], _Job[D]],
        /,
        *,
        return_exceptions: bool,
        **options: Unpack[CallOptions],
    ) -> _Async[tuple[A | CallError, B | CallError, C | CallError, D | CallError]]: ...
    @overload
    def acall_all(
        self, name: str, jobs: tuple[_Job[A], ...], /, *, return_exceptions: bool, **options: Unpack[CallOptions]
    ) -> _Async[tuple[A | CallError, ...]]: ...
    @overload
    def acall_all(
        self, name: str, jobs: Iterable[_Job[A]], /, *, return_exceptions: bool, **options: Unpack[CallOptions]
    ) -> _Async[list[A | CallError]]: ...
    def acall_all(
        self,
        name: str,
        jobs: Iterable[_Job[Any]],
        /,
        *,
        timeout: Duration | None = None,
        detached: bool = False,
        return_exceptions: bool = False,
    ) -> _Async[Any]:
        return self._coroutine_for(CallRequest(name, _listed(jobs), timeout, detached, return_exceptions))

    def _coroutine_for(self, request: CallRequest) -> _Async[Any]:
        self._run.count_unstarted_calls(1)
        return self._acall(request)

    async def _acall(self, request: CallRequest) -> Any:
        self._run.count_unstarted_calls(-1)
        return await arun(run_call(*self._run.awaited(), request))


def _listed(jobs: Any) -> Any:
    """Leaves invalid input to the check that names the call."""
    if isinstance(jobs, tuple) or not isinstance(jobs, Iterable):
        return jobs
    return list(itertools.islice(jobs, CHILDREN_MAX + 1))
