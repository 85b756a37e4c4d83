"""The unsent chunks of one attempt, in pages that each fit a report. It counts those that exceed its limit."""

from .._records import Wire
from .._wire.json import encode

# It leaves room in a report for the gap of a refused one.
_PAGE_CHUNKS_MAX = 999
# With a report's logs, it is below the default limit of nginx.
_PAGE_BYTES_MAX = 512 << 10
_PAGES_MAX = 32


class ChunkBuffer:
    def __init__(self) -> None:
        self._pages: list[list[Wire]] = []
        self._last_page_bytes = 0

    def __bool__(self) -> bool:
        return bool(self._pages)

    def add(self, chunk: Wire) -> bool:
        """Returns false if it drops the chunk."""
        if len(self._pages) > _PAGES_MAX:
            self._pages[-1][0]["dropped"] += 1
            return False
        size = len(encode(chunk))
        if self._pages and len(self._pages[-1]) < _PAGE_CHUNKS_MAX and self._last_page_bytes + size <= _PAGE_BYTES_MAX:
            self._pages[-1].append(chunk)
            self._last_page_bytes += size
        else:
            self._pages.append([chunk if len(self._pages) < _PAGES_MAX else gap_for([chunk])])
            self._last_page_bytes = size
        return len(self._pages) <= _PAGES_MAX

    def take(self) -> list[list[Wire]]:
        pages = self._pages
        self._pages = []
        return pages


def gap_for(chunks: list[Wire]) -> Wire:
    """Returns the item that reports these chunks as dropped."""
    source = {name: value for name, value in chunks[0].items() if name != "data"}
    return source | {"dropped": sum(chunk.get("dropped", 1) for chunk in chunks)}
