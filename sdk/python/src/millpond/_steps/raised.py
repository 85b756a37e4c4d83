"""The errors that the calls of a run have raised into the task."""

import asyncio
from collections.abc import Callable, Iterator

from .._errors import CallError, leaves
from .call import Call


class Raised:
    def __init__(self) -> None:
        self.calls: list[Call] = []
        self.late: set[Call] = set()
        """Those that failed after the task had ended."""
        self._by_error: dict[int, Call] = {}
        self._returned: list[CallError] = []
        """Keeps their IDs from being reused."""
        self._interrupted: Call | None = None

    def add(self, call: Call, error: BaseException, *, is_late: bool) -> None:
        call.fail(error)
        self.calls.append(call)
        # `except*` splits a group into new ones.
        self._by_error |= {id(each): call for each in (error, *leaves(error))}
        if isinstance(error, asyncio.CancelledError):
            self._interrupted = call
        elif is_late:
            self.late.add(call)

    def add_returned(self, call: Call, values: list[object]) -> None:
        """Takes the result of a call with `return_exceptions`."""
        errors = [value for value in values if isinstance(value, CallError)]
        self._returned += errors
        self._by_error |= {id(error): call for error in errors}

    def call_of(self, error: BaseException) -> Call | None:
        return self._by_error.get(id(error))

    def search(
        self, error: BaseException | None, seen: set[int], cause_of: Callable[[BaseException], BaseException | None]
    ) -> Iterator[Call]:
        """Yields the calls that have raised the error, one of its causes, or a member of its group."""
        while error is not None and id(error) not in seen:
            seen.add(id(error))
            # Each task and `gather` on the way can replace a CancelledError.
            is_cancellation = isinstance(error, asyncio.CancelledError)
            if call := self._by_error.get(id(error), self._interrupted if is_cancellation else None):
                yield call
                return
            for member in error.exceptions if isinstance(error, BaseExceptionGroup) else ():
                yield from self.search(member, seen, cause_of)
            error = cause_of(error)

    def free(self) -> list[BaseException | None]:
        errors = [call.error for call in self.calls]
        self.calls.clear()
        self._by_error.clear()
        self._returned.clear()
        return errors
