"""The children of the calls in a journal in memory."""

from .._records import Wire


class MemoryCalls:
    def __init__(self) -> None:
        self._children: dict[int | None, list[Wire]] = {}

    def children(self, number: int | None) -> list[Wire]:
        """Returns the outcomes of the step with this number, by position."""
        return self._children.get(number, [])

    def page(self, number: int, state: str | None) -> Wire:
        skipped = ("pending", "completed") if state == "unsuccessful" else ()
        return {"children": [each for each in self.children(number) if each["state"] not in skipped]}

    def start(self, step: Wire, offset: int, jobs: list[Wire]) -> None:
        """Adds the positions that the step lacks. A reopened call keeps its children, and their results."""
        counts = step["call"]
        children = self._children.setdefault(step["number"], [])
        for index, job in enumerate(jobs[counts["started"] - offset :], counts["started"]):
            if index == len(children):
                child = {name: job[name] for name in ("queue", "id", "existing") if job.get(name)}
                children.append(child | {"index": index, "state": "pending"})
            elif children[index]["state"] == "completed":
                counts["completed"] += 1
            else:
                children[index].update(state="pending", output=None, is_reopened=True)
            counts["started"] += 1
            counts.setdefault("child", {name: children[0][name] for name in ("queue", "id")})

    def end(self, step: Wire, index: int, state: str, output: object) -> None:
        self._children[step["number"]][index].update(state=state, output=output)
        if index < step["call"]["started"]:
            step["call"]["completed" if state == "completed" else "failed"] += 1

    def forget(self, number: int) -> None:
        self._children.pop(number, None)
