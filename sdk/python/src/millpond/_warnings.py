"""Warnings about calls that work. They are logged, because test suites turn Python's warnings into errors."""

import functools
import logging

logger = logging.getLogger("millpond")


@functools.lru_cache(maxsize=1000)
def warn_once(message: str) -> None:
    logger.warning("%s", message)
