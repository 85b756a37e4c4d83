"""A job's journal in memory, which takes the items of `:step` and follows the server's rules."""

from collections.abc import Callable, Iterable
from datetime import datetime, timedelta

from .._options import parse_duration
from .._records import Wire
from .memory_calls import MemoryCalls

_STEPS_MAX = 1000
_STORED_FIELDS = (
    *("kind", "name", "occurrence", "order", "started_after"),
    *("replay", "result", "error", "tries", "final", "call"),
)


class MemoryJournal:
    workflow: Wire | None = None
    _refused: frozenset[int] = frozenset()

    def __init__(self, clock: Callable[[], datetime]) -> None:
        self.steps: dict[int, Wire] = {}
        """By number."""
        self.input: object = None
        self.calls = MemoryCalls()
        self._clock = clock
        self._numbers: dict[tuple[str, str, int], int] = {}
        self._signals: dict[int, Wire] = {}
        self._taken: set[int] = set()

    @property
    def pending_signals(self) -> list[Wire]:
        pending = (signal for number, signal in self._signals.items() if number not in self._taken)
        return [signal | {"refused": True} if signal["number"] in self._refused else signal for signal in pending]

    def write(self, item: Wire) -> Wire:
        """Returns the `outcome`, with its `step` or `error`."""
        if item.get("kind") == "input":
            self.input = item["replay"]
            return {"outcome": "stored"}
        if item.keys() & {"refuse_signal", "accept_signal"}:
            return self._exchange_signal(self.steps[item["number"]], item)
        if "number" in item:
            return self._update(self.steps[item["number"]], item)
        key = item["kind"], item["name"], item["occurrence"]
        earlier = self.steps.get(self._numbers.get(key, -1))
        if earlier and (not earlier.get("superseded") or ("error" in item and item["tries"] <= earlier["tries"])):
            return {"outcome": "found", "step": earlier}
        if not self.steps:
            self.workflow = item.get("workflow")
        step = self._create(item)
        if earlier and item["kind"] == "run":
            step.setdefault("tries", earlier["tries"] + 1)
            step |= {name: earlier[name] for name in earlier.keys() & {"tries_refunded"}}
        elif earlier and item["kind"] == "call":
            step["number"] = earlier["number"]
        elif earlier and earlier["state"] == "cancelled":
            step.pop("deadline", None)
            step |= {name: earlier[name] for name in ("start_time", "deadline") if name in earlier}
        elif len(self.steps) >= _STEPS_MAX:
            return {"outcome": "refused", "error": f"step {item['name']!r} exceeds the limit of {_STEPS_MAX} steps"}
        else:
            self._numbers[key] = next(reversed(self.steps), -1) + 1
        step.setdefault("number", self._numbers[key])
        self.steps[step["number"]] = step
        self._advance(step, is_reopened=bool(earlier and earlier["state"] == "cancelled"))
        return {"outcome": "stored", "step": step}

    def call(self, body: Wire) -> Wire:
        """Takes the body of `:call`, and returns as `write` does."""
        counts = {"total": body["total"], "started": 0, "completed": 0, "failed": 0, "detached": body["detached"]}
        item = {"kind": "call", "name": body["name"], "occurrence": body["occurrence"], "order": 0, "call": counts}
        item |= {name: body[name] for name in body.keys() & {"replay", "started_after", "workflow"}}
        reply = self.write(item | ({"duration": body["timeout"]} if "timeout" in body else {}))
        if (step := reply.get("step")) and (step["state"] == "pending" or reply["outcome"] == "stored"):
            self.calls.start(step, body["offset"], body["jobs"])
            self._advance(step)
        return reply

    def end_child(self, step: Wire, index: int, state: str, output: object) -> None:
        self.calls.end(step, index, state, output)
        self._advance(step)

    def unfinished_children(self) -> list[tuple[Wire, Wire]]:
        """Returns each with its call."""
        pairs = ((step, child) for number, step in self.steps.items() for child in self.calls.children(number))
        return [(step, child) for step, child in pairs if child["state"] == "pending"]

    def cancel_calls(self) -> None:
        for step in self.steps.values():
            if (step["kind"], step["state"]) == ("call", "pending"):
                self._update(step, {"cancel": True})

    def add_signals(self, signals: Iterable[Wire]) -> None:
        """Takes signals in the format of the server's list. It ignores those that it has."""
        self._signals |= {signal["number"]: signal for signal in signals}
        self.advance()

    def advance(self) -> None:
        """Ends the pending steps that have a signal or have reached their deadline."""
        for step in self.steps.values():
            self._advance(step)

    def expire(self, step: Wire) -> None:
        self._end(step, {"run": "failed", "sleep": "completed"}.get(step["kind"], "timed_out"))
        if step["kind"] == "run":
            step["superseded"] = True

    def supersede(self, numbers: Iterable[int]) -> None:
        for number in numbers:
            if not self.steps[number].get("final"):
                self.steps[number]["superseded"] = True

    def reopen_timeouts(self) -> None:
        """Supersedes the timeouts and failures on which nothing depends, as a manual retry does."""
        for step in self.steps.values():
            if step.get("order") == 0 and step["state"] in ("timed_out", "failed"):
                _renew(step)

    def failures_named(self, names: list[str]) -> list[Wire]:
        return [
            each for each in self.steps.values() if each["name"] in names and each["state"] in ("timed_out", "failed")
        ]

    def reopen_named(self, names: list[str]) -> None:
        """Supersedes these failures even if they were received, as a retry with `steps` does."""
        named = self.failures_named(names)
        if self.workflow and (orders := [step["order"] for step in named if step.get("order")]):
            for step in self.steps.values():
                if not 0 < step.get("order", 0) <= min(orders):
                    step["optional"] = True
        for step in named:
            _renew(step)

    def forget(self, numbers: Iterable[int]) -> None:
        for number in list(numbers):
            del self.steps[number]
            self.calls.forget(number)
        self._numbers = {key: number for key, number in self._numbers.items() if number in self.steps}

    def discard(self) -> None:
        self.forget(self.steps)
        self.input = None
        self.workflow = None
        self._refused = frozenset()

    def _create(self, item: Wire) -> Wire:
        step = {name: item[name] for name in _STORED_FIELDS if name in item} | {"state": "pending"}
        is_run = item["kind"] == "run"
        length = parse_duration(item.get("duration", "0s"))
        step["start_time"] = self._time(-length if is_run else 0)
        if item.get("retry"):
            step["deadline"] = self._time(parse_duration(item.get("retry_delay", "0s")))
        elif is_run:
            self._end(step, "failed" if "error" in item else "completed")
        elif "duration" in item:
            step["deadline"] = self._time(length)
        return step

    def _update(self, step: Wire, item: Wire) -> Wire:
        if step.get("order") or step["state"] == "cancelled" or not item.keys() & {"order", "cancel"}:
            return {"outcome": "found", "step": step}
        if item.get("cancel"):
            self._end(step, "cancelled")
            step["superseded"] = True
            self._return_signal(step)
            self.advance()
        else:
            step |= {name: item[name] for name in ("order", "replay") if name in item}
            if step.pop("optional", False):
                step["started_after"] = item.get("started_after", item["order"] - 1)
        return {"outcome": "stored", "step": step}

    def _exchange_signal(self, wait: Wire, item: Wire) -> Wire:
        if "refuse_signal" in item and wait.get("signal_number") == item["refuse_signal"]:
            self._refused |= {item["refuse_signal"]}
            self._return_signal(wait)
            wait["state"] = "pending"
            self._advance(wait, is_reopened=True)
        elif item.get("accept_signal") in self._refused and _is_in_time(self._signals[item["accept_signal"]], wait):
            self._refused -= {item["accept_signal"]}
            self._return_signal(wait)
            self._take_signal(wait, self._signals[item["accept_signal"]])
        else:
            return {"outcome": "found", "step": wait}
        return {"outcome": "stored", "step": wait}

    def _take_signal(self, wait: Wire, signal: Wire) -> None:
        self._taken.add(signal["number"])
        wait.update(result=signal.get("result"), signal_time=signal["start_time"], signal_number=signal["number"])
        self._end(wait, "completed")

    def _return_signal(self, wait: Wire) -> None:
        wait.pop("result", None)
        wait.pop("signal_time", None)
        self._taken.discard(wait.pop("signal_number", -1))

    def _advance(self, step: Wire, *, is_reopened: bool = False) -> None:
        if step["state"] != "pending":
            return
        signals = (each for each in self.pending_signals if each["name"] == step["name"] and "refused" not in each)
        signal = next(signals, None)
        is_due = "deadline" in step and step["deadline"] <= self._time()
        if signal and step["kind"] == "wait" and (not (is_reopened and is_due) or _is_in_time(signal, step)):
            self._take_signal(step, signal)
        elif (counts := step.get("call")) and counts["completed"] + counts["failed"] == counts["total"]:
            self._end(step, "failed" if counts["failed"] else "completed")
            if counts["total"] == 1:
                step["result"] = dict(self.calls.children(step["number"])[0])
        elif is_due:
            self.expire(step)
            step["end_time"] = step["deadline"]

    def _end(self, step: Wire, state: str) -> None:
        step.update(state=state, end_time=self._time())

    def _time(self, offset: float = 0) -> str:
        return (self._clock() + timedelta(seconds=offset)).isoformat(timespec="microseconds")


def _is_in_time(signal: Wire, wait: Wire) -> bool:
    time = datetime.fromisoformat
    return "deadline" not in wait or time(signal["start_time"]) < time(wait["deadline"])


def _renew(step: Wire) -> None:
    step["superseded"] = True
    if step["kind"] == "run":
        step.pop("final", None)
        step["tries_refunded"] = step["tries"]
