"""The memory limit of a process."""

import mmap
import sys

from .settings import logger


def exceeds_memory_limit(limit: int) -> bool:
    if (size := _resident_bytes()) > limit:
        logger.warning("this process holds %d MB, limit %d MB, so it is replaced", size / 1e6, limit / 1e6)
    return size > limit


def _resident_bytes() -> int:
    try:
        with open("/proc/self/statm", "rb") as file:
            return int(file.read().split()[1]) * mmap.PAGESIZE
    except OSError:
        import resource

        # Other systems report only the peak.
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)
