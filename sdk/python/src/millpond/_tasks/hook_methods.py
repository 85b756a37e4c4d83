"""The methods of `Millpond` that add code around tasks: lifespans, middleware and event listeners."""

import inspect
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Any, Literal, TypeVar, cast, overload

from .._client import Client, EventName
from .._context import JobContext
from .._errors import invalid_field
from .._events import CompletedEvent, FailureEvent, StartedEvent
from .._middleware import Layer, OutgoingJob, check_layer
from .registry import Registry

OnStarted = TypeVar("OnStarted", bound=Callable[[StartedEvent], object])
OnCompleted = TypeVar("OnCompleted", bound=Callable[[CompletedEvent], object])
OnFailure = TypeVar("OnFailure", bound=Callable[[FailureEvent], object])
Lifespan = TypeVar("Lifespan", bound=Callable[[], AsyncIterator[None]])


class HookMethods:
    _client: Client
    _registry: Registry

    def lifespan(self, function: Lifespan) -> Lifespan:
        """Registers an async generator that each worker process runs up to its `yield` first, and to its end last."""
        if not inspect.isasyncgenfunction(cast(object, function)):
            raise invalid_field("the lifespan", function, "an async def that yields once, without @asynccontextmanager")
        self._registry.lifespans.append(asynccontextmanager(cast(Callable[[], AsyncGenerator[None, None]], function)))
        return function

    def use(
        self, *, send: Layer[Sequence[OutgoingJob]] | None = None, attempt: Layer[JobContext] | None = None
    ) -> None:
        """Adds middleware: generators whose one `yield` runs the send or the task. The first added is the outermost."""
        sends = [] if send is None else [check_layer("send", send)]
        attempts = [] if attempt is None else [check_layer("attempt", attempt)]
        self._client.hooks.send += sends
        self._client.hooks.attempt += attempts

    @overload
    def on(self, event: Literal["started"]) -> Callable[[OnStarted], OnStarted]: ...
    @overload
    def on(self, event: Literal["completed"]) -> Callable[[OnCompleted], OnCompleted]: ...
    @overload
    def on(self, event: Literal["retried", "failed"]) -> Callable[[OnFailure], OnFailure]: ...
    @overload
    def on(self, event: Literal["started"], listener: OnStarted) -> OnStarted: ...
    @overload
    def on(self, event: Literal["completed"], listener: OnCompleted) -> OnCompleted: ...
    @overload
    def on(self, event: Literal["retried", "failed"], listener: OnFailure) -> OnFailure: ...
    def on(self, event: EventName, listener: Any = None) -> Any:
        """Adds a `def` or `async def` that the worker calls before a run, or once its end is stored. Also a decorator."""
        listeners = self._listeners(event)

        def register(listener: Any) -> Any:
            if not callable(listener):
                raise invalid_field("listener", listener, "a function")
            if listener not in listeners:
                listeners.append(listener)
            return listener

        return register if listener is None else register(listener)

    def off(self, event: EventName, listener: Callable[[Any], object]) -> None:
        if listener in (listeners := self._listeners(event)):
            listeners.remove(listener)

    def _listeners(self, event: str) -> list[Callable[[Any], Any]]:
        if event not in self._client.hooks.listeners:
            raise invalid_field("event", event, "started, completed, retried or failed")
        return self._client.hooks.listeners[event]
