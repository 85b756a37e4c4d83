"""The types of the decorators that register tasks.

Each is generic in its `on_failure`, and takes only a function with the parameters of that task. With overloads of
`app.task` instead, or with another type for a portable task, one that is declared with `**options` of unknown types would
lose its own type.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from typing import TYPE_CHECKING, Any, Literal, ParamSpec, Protocol, TypeVar, overload

from .._context import JobContext
from .._queue_task import QueueTask
from .._task import Task

P = ParamSpec("P")
R = TypeVar("R")
T = TypeVar("T")
Failure_co = TypeVar("Failure_co", covariant=True)
Portable_co = TypeVar("Portable_co", covariant=True)
BatchSize_co = TypeVar("BatchSize_co", covariant=True)

if TYPE_CHECKING:
    # The standard TypeVar has no default before Python 3.13.
    import typing_extensions

    FailureTask = typing_extensions.TypeVar("FailureTask", bound=Task[..., Any, Any] | str, default=str)
    Portable = typing_extensions.TypeVar("Portable", Literal[False], Literal[True], default=Literal[False])
    BatchSize = typing_extensions.TypeVar("BatchSize", bound=int | None, default=None)
else:
    FailureTask = TypeVar("FailureTask")
    Portable = TypeVar("Portable")
    BatchSize = TypeVar("BatchSize")


# The check of variance cannot follow overloads that select by the type of `self`.
class TaskDecorator(Protocol[Failure_co, Portable_co, BatchSize_co]):  # type: ignore[misc]
    @overload
    def __call__(
        self: TaskDecorator[str | None, Literal[False], None], function: Callable[P, Coroutine[Any, Any, R]], /
    ) -> Task[P, R, Coroutine[Any, Any, R]]: ...
    @overload
    def __call__(
        self: TaskDecorator[str | None, Literal[False], None], function: Callable[P, R], /
    ) -> Task[P, R, R]: ...
    @overload
    def __call__(
        self: TaskDecorator[Task[P, Any, Any], Literal[False], None], function: Callable[P, Coroutine[Any, Any, R]], /
    ) -> Task[P, R, Coroutine[Any, Any, R]]: ...
    @overload
    def __call__(
        self: TaskDecorator[Task[P, Any, Any], Literal[False], None], function: Callable[P, R], /
    ) -> Task[P, R, R]: ...
    @overload
    def __call__(
        self: TaskDecorator[object, Literal[True], None], function: Callable[P, Coroutine[Any, Any, R]], /
    ) -> Task[P, R, Coroutine[Any, Any, R]]: ...
    @overload
    def __call__(self: TaskDecorator[object, Literal[True], None], function: Callable[P, R], /) -> Task[P, R, R]: ...
    @overload
    def __call__(
        self: TaskDecorator[object, Literal[True], int], function: Callable[[Sequence[JobContext]], R], /
    ) -> Task[[Any], Any, R]: ...
    @property
    def _on_failure(self) -> Failure_co: ...
    @property
    def _portable(self) -> Portable_co: ...
    @property
    def _batch_size(self) -> BatchSize_co: ...


class QueueTaskDecorator(Protocol[Failure_co]):
    @overload
    def __call__(
        self: QueueTaskDecorator[QueueTask[[], Any, Any] | str | None], function: Callable[P, Coroutine[Any, Any, R]], /
    ) -> QueueTask[P, R, Coroutine[Any, Any, R]]: ...
    @overload
    def __call__(
        self: QueueTaskDecorator[QueueTask[[], Any, Any] | str | None], function: Callable[P, R], /
    ) -> QueueTask[P, R, R]: ...
    @overload
    def __call__(
        self: QueueTaskDecorator[Callable[[T], object]], function: Callable[[T], Coroutine[Any, Any, R]], /
    ) -> QueueTask[[T], R, Coroutine[Any, Any, R]]: ...
    @overload
    def __call__(
        self: QueueTaskDecorator[Callable[[T], object]], function: Callable[[T], R], /
    ) -> QueueTask[[T], R, R]: ...
    @property
    def _on_failure(self) -> Failure_co: ...
