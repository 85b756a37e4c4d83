"""Guesses which failures an error passes on, from where it was raised and from its message."""

import asyncio
import dis
import traceback
from types import FrameType

from ..._errors import leaves
from ..._wire.stored_error import message_of
from ..call import Call
from ..raised import Raised

_CALLERS_OF_TASKS = ("millpond", "asyncio", "concurrent", "contextlib", "asgiref", "django", "django_tasks")


def passed_on(error: BaseException, raised: Raised, module: str | None) -> list[Call]:
    """Takes the module of the task's function."""
    quoted = (_quoted(each, raised, module) for each in leaves(error))
    return list(dict.fromkeys(list(raised.search(error, set(), _cause_of)) or filter(None, quoted)))


def _quoted(error: BaseException, raised: Raised, module: str | None) -> Call | None:
    """Returns the latest failure whose message the task has put in its own error."""
    if not raised.calls or not _is_raised_by_task(error, module):
        return None
    # It wraps other I/O, which can fail with the same text.
    if (inner := error.__cause__ or error.__context__) and not raised.call_of(inner):
        return None
    text = message_of(error)
    for call in reversed(raised.calls):
        if call.key.kind == "run" and isinstance(call.error, Exception) and call not in raised.late:
            message = message_of(call.error)
            if message and text.endswith(f": {message}"):
                return call
    return None


def _cause_of(error: BaseException) -> BaseException | None:
    """Also returns the error whose `except` block has raised this one, but not if a fallback has failed there."""
    if error.__cause__ is not None:
        return error.__cause__
    handled = error.__context__
    if isinstance(error, TimeoutError) and isinstance(handled, asyncio.CancelledError):
        return handled
    if handled is None or not handled.__traceback__:
        return None
    return handled if _raising_frame(error) is handled.__traceback__.tb_frame else None


def _raising_frame(error: BaseException) -> FrameType | None:
    """Returns the frame in which the error began, if a `raise` statement was its origin."""
    origin = error.__traceback__
    while origin and origin.tb_next:
        origin = origin.tb_next
    if origin and dis.opname[origin.tb_frame.f_code.co_code[origin.tb_lasti]] == "RAISE_VARARGS":
        return origin.tb_frame
    return None


def _is_raised_by_task(error: BaseException, module: str | None) -> bool:
    if module is None or module.startswith("millpond."):
        # The rules of a handler or an adapter do not name the application's function.
        modules = (str(frame.f_globals.get("__name__")) for frame, _ in traceback.walk_tb(error.__traceback__))
        module = next((name for name in modules if name.partition(".")[0] not in _CALLERS_OF_TASKS), None)
    frame = _raising_frame(error)
    return frame is not None and frame.f_globals.get("__name__") == module
