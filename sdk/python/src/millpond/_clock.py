"""The monotonic clock, which all processes of a host share."""

import time

# Held in a tuple, where freezegun does not replace it: a frozen clock would never reach a deadline.
_CLOCK = (time.monotonic,)


def now() -> float:
    return _CLOCK[0]()
