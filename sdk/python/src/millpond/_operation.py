"""Each call is written once, as a generator that yields its I/O. It is then run blocking or on an event loop."""

import asyncio
import functools
import time
from collections.abc import Callable, Coroutine, Generator
from contextlib import suppress
from contextvars import Context, copy_context
from dataclasses import dataclass
from typing import Any, ParamSpec, Protocol, TypeAlias, TypeVar, cast

from ._clock import is_frozen

P = ParamSpec("P")
T = TypeVar("T")


class Effect(Protocol):
    def run(self) -> object: ...

    async def arun(self) -> object: ...


Operation: TypeAlias = Generator[Effect, Any, T]
Loop: TypeAlias = asyncio.AbstractEventLoop | asyncio.Runner | None


@dataclass(slots=True)
class Sleep:
    seconds: float

    def run(self) -> None:
        time.sleep(max(self.seconds, 0))

    async def arun(self) -> None:
        await (asyncio.to_thread(self.run) if is_frozen() else asyncio.sleep(self.seconds))


@dataclass(slots=True)
class Shielded:
    """An operation that finishes before its caller's cancellation takes effect."""

    operation: Operation[Any]

    def run(self) -> object:
        return run(self.operation)

    async def arun(self) -> object:
        ended = asyncio.Event()

        async def finish() -> object:
            try:
                return await arun(self.operation)
            finally:
                # The done callback alone would cost each step another iteration of the loop.
                ended.set()

        task = asyncio.create_task(finish())
        # It can be cancelled before it starts. In the job's context, the callback would look like a branch that can run,
        # and each step's result would wait for it.
        task.add_done_callback(lambda _: ended.set(), context=Context())
        try:
            await ended.wait()
        except asyncio.CancelledError:
            ending = asyncio.gather(task, return_exceptions=True)
            while not ending.done():
                with suppress(asyncio.CancelledError):
                    await asyncio.wait([ending])
            raise
        return task.result()


def run(operation: Operation[T]) -> T:
    try:
        effect = next(operation)
        while True:
            try:
                result = effect.run()
            except BaseException as error:  # noqa: BLE001 - raised again inside the operation
                effect = operation.throw(error)
            else:
                effect = operation.send(result)
    except StopIteration as end:
        return cast(T, end.value)


async def arun(operation: Operation[T]) -> T:
    try:
        effect = next(operation)
        while True:
            try:
                result = await effect.arun()
            except BaseException as error:  # noqa: BLE001 - raised again inside the operation
                effect = operation.throw(error)
            else:
                effect = operation.send(result)
    except StopIteration as end:
        return cast(T, end.value)


def wait_for(coroutine: Coroutine[Any, Any, T], loop: Loop) -> T:
    """Runs a coroutine on this thread's runner, on the loop of another thread, or else on a new one."""
    if isinstance(loop, asyncio.Runner):
        return loop.run(coroutine, context=copy_context())
    return asyncio.run_coroutine_threadsafe(coroutine, loop).result() if loop else asyncio.run(coroutine)


def both(operation: Callable[P, Operation[T]]) -> tuple[Callable[P, T], Callable[P, Coroutine[Any, Any, T]]]:
    """Returns the methods `name` and `aname` for the operation `_name`."""
    # Python's errors for wrong arguments show this name.
    operation.__qualname__ = operation.__qualname__.replace("._", ".")

    @functools.wraps(operation)
    def blocking(*args: P.args, **kwargs: P.kwargs) -> T:
        return run(operation(*args, **kwargs))

    @functools.wraps(operation)
    async def awaitable(*args: P.args, **kwargs: P.kwargs) -> T:
        return await arun(operation(*args, **kwargs))

    blocking.__name__ = operation.__name__.lstrip("_")
    awaitable.__name__ = f"a{blocking.__name__}"
    return blocking, awaitable
