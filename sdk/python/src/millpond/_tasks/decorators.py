"""The types of the decorators that register tasks."""

from collections.abc import Callable, Coroutine
from typing import Any, ParamSpec, Protocol, TypeVar, overload

from .._queue_task import QueueTask
from .._task import Task

P = ParamSpec("P")
R = TypeVar("R")


class TaskDecorator(Protocol):
    @overload
    def __call__(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> Task[P, R, Coroutine[Any, Any, R]]: ...
    @overload
    def __call__(self, function: Callable[P, R], /) -> Task[P, R, R]: ...


class QueueTaskDecorator(Protocol):
    @overload
    def __call__(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> QueueTask[P, R, Coroutine[Any, Any, R]]: ...
    @overload
    def __call__(self, function: Callable[P, R], /) -> QueueTask[P, R, R]: ...


class TaskDecoratorFor(Protocol[P]):
    """Takes only a function with the parameters of its `on_failure`."""

    @overload
    def __call__(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> Task[P, R, Coroutine[Any, Any, R]]: ...
    @overload
    def __call__(self, function: Callable[P, R], /) -> Task[P, R, R]: ...


class QueueTaskDecoratorFor(Protocol[P]):
    """Takes only a function with the parameters of its `on_failure`."""

    @overload
    def __call__(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> QueueTask[P, R, Coroutine[Any, Any, R]]: ...
    @overload
    def __call__(self, function: Callable[P, R], /) -> QueueTask[P, R, R]: ...
