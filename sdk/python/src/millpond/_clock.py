"""The monotonic clock, which all processes of a host share, and timers that follow it."""

import asyncio
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from types import BuiltinFunctionType

# Held in a tuple, where freezegun does not replace it: a frozen clock would never reach a deadline.
_CLOCK = (time.monotonic,)


def now() -> float:
    return _CLOCK[0]()


def is_frozen() -> bool:
    """Returns whether a test has replaced the clock of asyncio's timers, which then never expire."""
    return not isinstance(time.monotonic, BuiltinFunctionType)


def call_later(
    loop: asyncio.AbstractEventLoop, seconds: float, callback: Callable[[], object], context: Context | None = None
) -> asyncio.TimerHandle | threading.Timer:
    if not is_frozen():
        return loop.call_later(seconds, callback, context=context)

    def expire() -> None:
        # The loop may have closed meanwhile.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(callback, context=context)

    timer = threading.Timer(seconds, expire)
    timer.start()
    return timer
