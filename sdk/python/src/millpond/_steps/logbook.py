"""The log lines and progress of one run. A run that continues an attempt leaves out what earlier runs have reported."""

from collections import Counter, deque
from collections.abc import Callable
from datetime import datetime

from .._records import Wire
from .journal import Journal

_HELD_LINES_MAX = 1000


class Logbook:
    def __init__(self, report: Callable[[str, object], object]) -> None:
        self.has_news = False
        """Whether the task has reported anything outside its steps."""
        self._report = report
        self._journal: Journal | None = None
        self._earlier_lines: Counter[object] = Counter()
        self._reactions: set[object] = set()
        """The lines since `Journal.failed_at`. This run gets that outcome as a new one."""
        self._held_lines: deque[object] = deque(maxlen=_HELD_LINES_MAX)
        self._held_after = 0

    def resume(self, journal: Journal, earlier_lines: list[Wire]) -> None:
        """Takes the job's log if the journal does not show how far the last run came after its last outcome."""
        self._journal = journal
        self._earlier_lines.update(line["text"] for line in earlier_lines)
        if since := journal.failed_at:
            self._reactions = {line["text"] for line in earlier_lines if datetime.fromisoformat(line["time"]) >= since}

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
        if is_logged := self._earlier_lines[value] > 0:
            self._earlier_lines[value] -= 1
        if journal.has_new_outcome:
            return is_logged and value in self._reactions
        if journal.is_behind:
            if self._held_after != journal.received_order:
                self._held_after = journal.received_order
                self._held_lines.clear()
            self._held_lines.append(value)
        return journal.is_behind or is_logged
