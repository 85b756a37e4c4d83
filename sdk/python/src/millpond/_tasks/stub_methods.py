"""`Millpond.stub`, with an overload for each combination of `portable`, `input` and `result`."""

from typing import Any, Literal, NoReturn, TypeVar, Unpack, overload

from .._queue_task import ABSENT, QueueTask
from .._task import Task
from .declare import DEFAULT_QUEUE, PortableStubOptions, SharedStubOptions, declare_stub, refuse_worker_options
from .registry import Registry

R = TypeVar("R")
T = TypeVar("T")


class StubMethods:
    _registry: Registry

    @overload
    def stub(
        self,
        name: str,
        /,
        *,
        queue: str = ...,
        portable: Literal[False] = False,
        input: type[T],
        result: type[R],
        **options: Unpack[SharedStubOptions],
    ) -> Task[[T], R, NoReturn]: ...
    @overload
    def stub(
        self,
        name: str,
        /,
        *,
        queue: str = ...,
        portable: Literal[False] = False,
        input: type[T],
        result: object = ...,
        **options: Unpack[SharedStubOptions],
    ) -> Task[[T], Any, NoReturn]: ...
    @overload
    def stub(
        self,
        name: str,
        /,
        *,
        queue: str = ...,
        portable: Literal[False] = False,
        input: None,
        result: type[R],
        **options: Unpack[SharedStubOptions],
    ) -> Task[[], R, NoReturn]: ...
    @overload
    def stub(
        self,
        name: str,
        /,
        *,
        queue: str = ...,
        portable: Literal[False] = False,
        input: None,
        result: object = ...,
        **options: Unpack[SharedStubOptions],
    ) -> Task[[], Any, NoReturn]: ...
    @overload
    def stub(
        self,
        name: str,
        /,
        *,
        queue: str = ...,
        portable: Literal[False] = False,
        input: object = ...,
        result: type[R],
        **options: Unpack[SharedStubOptions],
    ) -> Task[..., R, NoReturn]: ...
    @overload
    def stub(
        self,
        name: str,
        /,
        *,
        queue: str = ...,
        portable: Literal[False] = False,
        input: object = ...,
        result: object = ...,
        **options: Unpack[SharedStubOptions],
    ) -> Task[..., Any, NoReturn]: ...
    @overload
    def stub(
        self,
        name: str,
        /,
        *,
        portable: Literal[True],
        input: type[T],
        result: type[R],
        **options: Unpack[PortableStubOptions],
    ) -> QueueTask[[T], R, NoReturn]: ...
    @overload
    def stub(
        self,
        name: str,
        /,
        *,
        portable: Literal[True],
        input: type[T],
        result: object = ...,
        **options: Unpack[PortableStubOptions],
    ) -> QueueTask[[T], Any, NoReturn]: ...
    @overload
    def stub(
        self,
        name: str,
        /,
        *,
        portable: Literal[True],
        input: None,
        result: type[R],
        **options: Unpack[PortableStubOptions],
    ) -> QueueTask[[], R, NoReturn]: ...
    @overload
    def stub(
        self,
        name: str,
        /,
        *,
        portable: Literal[True],
        input: None,
        result: object = ...,
        **options: Unpack[PortableStubOptions],
    ) -> QueueTask[[], Any, NoReturn]: ...
    @overload
    def stub(
        self,
        name: str,
        /,
        *,
        portable: Literal[True],
        input: object = ...,
        result: type[R],
        **options: Unpack[PortableStubOptions],
    ) -> QueueTask[..., R, NoReturn]: ...
    @overload
    def stub(
        self,
        name: str,
        /,
        *,
        portable: Literal[True],
        input: object = ...,
        result: object = ...,
        **options: Unpack[PortableStubOptions],
    ) -> QueueTask[..., Any, NoReturn]: ...
    def stub(
        self,
        name: str,
        /,
        *,
        queue: str = DEFAULT_QUEUE,
        portable: bool = False,
        input: object = ABSENT,
        result: object = ABSENT,
        **options: Any,
    ) -> Any:
        """Returns a task that another service runs. `name`, `queue` and `portable` must be as that service has them.

        `input` is the type of its only argument, or None if it takes none, and `result` that of its result. Without
        them, any JSON passes. A worker neither runs nor declares a stub. Its options apply to its sends, and those of a
        portable stub also to a queue that they create.
        """
        refuse_worker_options(options)
        return declare_stub(self._registry, name, queue, portable, input, result, options)
