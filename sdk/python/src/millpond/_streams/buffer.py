"""The unsent chunks of one attempt, in pages that each fit a report. It counts those that exceed its limit."""

from .._records import Wire
from .._wire.json import encode

PAGE_CHUNKS_MAX = 1000
# With a report's logs, it is below the default limit of nginx.
_PAGE_BYTES_MAX = 512 << 10
_PAGES_MAX = 32


class ChunkBuffer:
    def __init__(self) -> None:
        self._pages: list[list[Wire]] = []
        self._last_page_bytes = 0
        self._overflow = _Gaps()

    def __bool__(self) -> bool:
        return bool(self._pages)

    @property
    def has_overflowed(self) -> bool:
        return bool(self._overflow.by_origin)

    def add(self, chunk: Wire) -> None:
        if self.has_overflowed:
            self._overflow.add(chunk)
            return
        size = len(encode(chunk))
        if self._pages and len(self._pages[-1]) < PAGE_CHUNKS_MAX and self._last_page_bytes + size <= _PAGE_BYTES_MAX:
            self._pages[-1].append(chunk)
            self._last_page_bytes += size
        elif len(self._pages) < _PAGES_MAX:
            self._pages.append([chunk])
            self._last_page_bytes = size
        else:
            self._overflow.add(chunk)

    def take(self) -> list[list[Wire]]:
        pages = self._pages + _paged(list(self._overflow.by_origin.values()))
        self._pages = []
        self._overflow = _Gaps()
        return pages


class _Gaps:
    """One gap for each origin, because it is discarded with that origin's chunks. A discard replaces it."""

    def __init__(self) -> None:
        self.by_origin: dict[str, Wire] = {}

    def add(self, chunk: Wire) -> None:
        origin = {name: chunk[name] for name in ("after", "step") if name in chunk}
        gap = self.by_origin.setdefault(repr(origin), origin | {"dropped": 0})
        if "discard" in chunk:
            self.by_origin[repr(origin)] = chunk
        elif "discard" not in gap:
            gap["dropped"] += chunk.get("dropped", 1)


def gaps_for(chunks: list[Wire]) -> list[Wire]:
    """Returns the items that report these chunks as dropped."""
    gaps = _Gaps()
    for chunk in chunks:
        gaps.add(chunk)
    return list(gaps.by_origin.values())


def _paged(chunks: list[Wire]) -> list[list[Wire]]:
    return [chunks[start : start + PAGE_CHUNKS_MAX] for start in range(0, len(chunks), PAGE_CHUNKS_MAX)]
