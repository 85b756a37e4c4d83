"""The log lines and progress of one run. A run that continues an attempt leaves out what earlier runs have reported."""

from collections import Counter, deque
from collections.abc import Callable, Iterable

from .journal import Journal

_HELD_LINES_MAX = 1000


class Logbook:
    def __init__(self, report: Callable[[str, object], object]) -> None:
        self.has_news = False
        """Whether the task has reported anything outside its steps."""
        self._report = report
        self._journal: Journal | None = None
        self._earlier_lines: Counter[object] = Counter()
        self._held_lines: deque[object] = deque(maxlen=_HELD_LINES_MAX)
        self._held_after = 0

    def resume(self, journal: Journal, earlier_lines: Iterable[str]) -> None:
        """Takes the job's log if the journal does not show how far the last run came after its last outcome."""
        self._journal = journal
        self._earlier_lines.update(earlier_lines)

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
        if not journal or journal.has_new_outcome:
            return False
        if kind != "log":
            return journal.is_behind
        if journal.is_behind:
            if self._held_after != journal.received_order:
                self._held_after = journal.received_order
                self._held_lines.clear()
            self._held_lines.append(value)
        self._earlier_lines[value] -= 1
        return journal.is_behind or self._earlier_lines[value] >= 0
