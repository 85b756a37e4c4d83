"""The types of the decorators that register tasks.

Each is generic in its `on_failure`, and takes only a function with the parameters of that task. With an overload of
`app.task` instead, a task that is declared with `**options` of unknown types would lose its own type.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, ParamSpec, Protocol, TypeVar, overload

from .._queue_task import QueueTask
from .._task import Task

P = ParamSpec("P")
R = TypeVar("R")
T = TypeVar("T")
Failure_co = TypeVar("Failure_co", covariant=True)

if TYPE_CHECKING:
    # The standard TypeVar has no default before Python 3.13.
    import typing_extensions

    FailureTask = typing_extensions.TypeVar("FailureTask", bound=Task[..., Any, Any] | str, default=str)
else:
    FailureTask = TypeVar("FailureTask")


class TaskDecorator(Protocol[Failure_co]):
    @overload
    def __call__(
        self: TaskDecorator[str | None], function: Callable[P, Coroutine[Any, Any, R]], /
    ) -> Task[P, R, Coroutine[Any, Any, R]]: ...
    @overload
    def __call__(self: TaskDecorator[str | None], function: Callable[P, R], /) -> Task[P, R, R]: ...
    @overload
    def __call__(
        self: TaskDecorator[Task[P, Any, Any]], function: Callable[P, Coroutine[Any, Any, R]], /
    ) -> Task[P, R, Coroutine[Any, Any, R]]: ...
    @overload
    def __call__(self: TaskDecorator[Task[P, Any, Any]], function: Callable[P, R], /) -> Task[P, R, R]: ...
    @property
    def _on_failure(self) -> Failure_co: ...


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
