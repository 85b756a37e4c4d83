"""The stream of a job without a lease, in inline mode or a unit test. It discards chunks by the server's rules."""

from collections.abc import Collection, Iterable
from typing import Any

from .._records import Wire


class MemoryStream:
    def __init__(self) -> None:
        self.chunks: list[Wire] = []
        self._run = 0
        self._tries: dict[tuple[str, int], int] = {}
        self._superseded_orders: set[int] = set()
        self._retried_order: int | None = None
        """The least order of the outcomes that were superseded last, until its step has run again."""
        self._kept_orders: set[int] = set()

    def begin_run(self, steps: Collection[Wire]) -> None:
        """Discards the chunks that a run with these stored steps emits again."""
        self._run += 1
        replayed = [step for step in steps if step.get("order") and not step.get("superseded")]
        last_order = max((step["order"] for step in replayed), default=0)
        self._tries = {_key(step): step.get("tries", 1) for step in replayed if step["kind"] == "run"}
        self._note_superseded(steps)
        self._discard(min(last_order, self._retried_order or last_order))
        self._kept_orders = {chunk["after"] for chunk in self.chunks if "after" in chunk}

    def end_run(self, steps: Iterable[Wire]) -> None:
        """Discards the earlier tries of each step, in case its latest has emitted nothing."""
        for step in steps:
            if step["kind"] == "run":
                self._tries[_key(step)] = max(step.get("tries", 1), self._tries.get(_key(step), 1))
        self._discard(float("inf"))

    def report(self, kind: str, value: Any) -> None:
        if kind != "chunk" or value.get("after") in self._kept_orders:
            return
        if (step := value.get("step")) and self._tries.setdefault(_key(step), step["try"]) < step["try"]:
            self._tries[_key(step)] = step["try"]
            self._discard(float("inf"))
        if "discard" in value:
            self.chunks = [chunk for chunk in self.chunks if chunk.get("step") != step]
        else:
            self.chunks.append(value | {"run": self._run})

    def _note_superseded(self, steps: Iterable[Wire]) -> None:
        # A wait is repeated in a new entry.
        latest = {(step["kind"], _key(step)): step for step in steps if step["kind"] != "signal"}
        orders = {step["order"] for step in latest.values() if step.get("order") and step.get("superseded")}
        unfinished = self._retried_order if self._retried_order in orders else None
        self._retried_order = min(orders - self._superseded_orders, default=unfinished)
        self._superseded_orders = orders

    def _discard(self, last_order: float) -> None:
        def is_kept(chunk: Wire) -> bool:
            step = chunk.get("step")
            return bool(self._tries.get(_key(step)) == step["try"] if step else chunk.get("after", 0) < last_order)

        self.chunks = list(filter(is_kept, self.chunks))


def _key(step: Wire) -> tuple[str, int]:
    return step["name"], step["occurrence"]
