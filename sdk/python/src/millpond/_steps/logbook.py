"""The log lines and progress of one run. A run that continues an attempt leaves out what earlier runs have reported."""

from collections import Counter, deque
from collections.abc import Callable
from datetime import datetime

from .._records import Wire
from .journal import Journal

_HELD_LINES_MAX = 1000
# The server truncates a line a little later.
_COMPARED_BYTES = 4000


class Logbook:
    def __init__(self, report: Callable[[str, object], object]) -> None:
        self.has_news = False
        """Whether the task has reported anything outside its steps."""
        self._report = report
        self._journal: Journal | None = None
        self._earlier_lines: Counter[bytes] = Counter()
        self._last_arrivals: dict[bytes, str] = {}
        self._held_lines: deque[object] = deque(maxlen=_HELD_LINES_MAX)
        self._held_after = 0

    def resume(self, journal: Journal, earlier_lines: list[Wire]) -> None:
        """Takes the job's log if the journal does not show how far the last run came after its last outcome."""
        self._journal = journal
        self._earlier_lines.update(_key_of(line["text"]) for line in earlier_lines)
        self._last_arrivals = {_key_of(line["text"]): line["time"] for line in earlier_lines}

    def add(self, kind: str, value: object, *, is_in_step: bool) -> None:
        if is_in_step:
            self._report(kind, value)
        elif not self._is_repeat(kind, value):
            self.has_news = True
            self._report(kind, value)

    def end(self) -> None:
        """A task that ends before it has caught up has taken another path since its last outcome, so those lines are new."""
        journal = self._journal
        if journal and not journal.has_new_outcome and self._held_after == journal.received_order:
            for line in self._held_lines:
                self._report("log", line)
        self._journal = None

    def _is_repeat(self, kind: str, value: object) -> bool:
        journal = self._journal
        if not journal:
            return False
        if kind != "log":
            return journal.is_behind and not journal.has_new_outcome
        key = _key_of(value)
        is_logged = self._earlier_lines[key] > 0
        if is_logged and journal.has_new_outcome:
            is_logged = self._has_arrived_since(key, journal.received_end_time)
        if is_logged:
            self._earlier_lines[key] -= 1
        if journal.has_new_outcome:
            return is_logged
        if journal.is_behind:
            if self._held_after != journal.received_order:
                self._held_after = journal.received_order
                self._held_lines.clear()
            self._held_lines.append(value)
        return journal.is_behind or is_logged

    def _has_arrived_since(self, key: bytes, end_time: str | None) -> bool:
        """A line that arrived before an outcome has ended was no reaction to that."""
        arrival = datetime.fromisoformat(self._last_arrivals[key])
        return end_time is not None and arrival >= datetime.fromisoformat(end_time)


def _key_of(line: object) -> bytes:
    return str(line).encode()[:_COMPARED_BYTES]
