"""Lists that can be too long for memory, and so are read a page at a time."""

import functools
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass
from typing import Generic, ParamSpec, TypeVar

from ._client import Client
from ._operation import Operation, arun, run
from ._options import given
from ._records import Wire

P = ParamSpec("P")
T = TypeVar("T")

PAGE_SIZE_MAX = 1000


@dataclass
class Listing(Generic[T]):
    client: Client
    path: str
    field: str
    read: Callable[[Wire], T]
    search: Wire | None = None
    """The body, if the request is a POST."""
    token: str | None = None
    """Empty after the last page. A page without items need not be the last."""

    def next_page(self) -> Operation[list[T]]:
        request, position = self.client.connection.request, given(page_size=PAGE_SIZE_MAX, page_token=self.token)
        if self.search is None:
            page = yield from request("GET", self.path, query=position)
        else:
            page = yield from request("POST", self.path, self.search | position, idempotent=True)
        self.token = page["next_page_token"]
        return list(map(self.read, page[self.field]))


def both_iterators(start: Callable[P, Listing[T]]) -> tuple[Callable[P, Iterator[T]], Callable[P, AsyncIterator[T]]]:
    """Returns the methods `name`, for `for`, and `aname`, for `async for`, of the listing `_name`."""
    start.__qualname__ = start.__qualname__.replace("._", ".")

    @functools.wraps(start)
    def blocking(*args: P.args, **kwargs: P.kwargs) -> Iterator[T]:
        listing = start(*args, **kwargs)
        while listing.token != "":
            yield from run(listing.next_page())

    @functools.wraps(start)
    async def asynchronous(*args: P.args, **kwargs: P.kwargs) -> AsyncIterator[T]:
        listing = start(*args, **kwargs)
        while listing.token != "":
            for item in await arun(listing.next_page()):
                yield item

    return blocking, asynchronous
