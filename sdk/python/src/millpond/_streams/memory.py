"""The stream of a job without a lease, in inline mode or a unit test. It discards chunks by the server's rules."""

from collections.abc import Iterable
from typing import Any

from .._records import Wire


class MemoryStream:
    def __init__(self) -> None:
        self.chunks: list[Wire] = []
        self._run = 0
        self._tries: dict[tuple[str, int], int] = {}

    def begin_run(self, steps: Iterable[Wire]) -> None:
        """Discards the chunks that a run with these stored steps emits again."""
        self._run += 1
        replayed = [step for step in steps if step.get("order") and not step.get("superseded")]
        last_order = max((step["order"] for step in replayed), default=0)
        self._tries = {_key(step): step.get("tries", 1) for step in replayed if step["kind"] == "run"}
        self._discard(last_order)

    def end_run(self, steps: Iterable[Wire]) -> None:
        """Discards the earlier tries of each step, in case its latest has emitted nothing."""
        for step in steps:
            if step["kind"] == "run":
                self._tries[_key(step)] = max(step.get("tries", 1), self._tries.get(_key(step), 1))
        self._discard(float("inf"))

    def report(self, kind: str, value: Any) -> None:
        if kind != "chunk":
            return
        if (step := value.get("step")) and self._tries.setdefault(_key(step), step["try"]) < step["try"]:
            self._tries[_key(step)] = step["try"]
            self._discard(float("inf"))
        self.chunks.append(value | {"run": self._run})

    def _discard(self, last_order: float) -> None:
        def is_kept(chunk: Wire) -> bool:
            step = chunk.get("step")
            return bool(self._tries.get(_key(step)) == step["try"] if step else chunk.get("after", 0) < last_order)

        self.chunks = list(filter(is_kept, self.chunks))


def _key(step: Wire) -> tuple[str, int]:
    return step["name"], step["occurrence"]
