"""Keeps a signal that does not fit its type from the workflow. It stays stored for a release that accepts it."""

from collections.abc import Callable, Iterable

from ..._errors import MillpondError
from ..._operation import Operation, Shielded
from ..._records import Wire
from ..call import Call
from ..gate import Gate
from ..lanes import Lane
from ..writer import Writer

# Nothing else would run the job again after a deploy.
_RESUME_AFTER = "600s"


class RefusedSignals:
    def __init__(self, gate: Gate, writer: Writer, stored: Iterable[Wire]) -> None:
        self._gate = gate
        self._writer = writer
        self._signals = {signal["number"]: signal for signal in stored}

    def screen(self, lane: Lane, wait: Call, load: Callable[[object], object]) -> Operation[None]:
        """Leaves the wait with the first signal that fits, if there is one."""
        name = wait.key.name
        while wait.state == "completed" and (problem := _problem(load, wait.entry)):
            yield from self._exchange(lane, wait, self._refuse(wait, problem))
        for number, signal in sorted(self._signals.items()):
            is_earlier = wait.state != "completed" or number < wait.entry["signal_number"]
            if signal["name"] == name and is_earlier and not _problem(load, signal):
                yield from self._exchange(lane, wait, self._accept(wait, number))

    def release_fields(self, waiting: Iterable[Call]) -> Wire:
        names = {signal["name"] for signal in self._signals.values()}
        is_awaited = any(call.key.kind == "wait" and call.key.name in names for call in waiting)
        return {"resume_after": _RESUME_AFTER} if is_awaited else {}

    def _exchange(self, lane: Lane, wait: Call, exchange: Operation[None]) -> Operation[None]:
        """Runs all of a refusal or an acceptance, even if the wait is cancelled meanwhile."""
        self._gate.check_open()
        # The request delays the wait's cancellation. A replay has no such delay, so later outcomes must wait for it.
        with lane.working(wait):
            yield Shielded(exchange)

    def _refuse(self, wait: Call, problem: str) -> Operation[None]:
        name = wait.key.name
        number = wait.entry["signal_number"]
        self._signals[number] = {"name": name, "result": wait.entry.get("result")}
        yield from self._gate.guard(self._writer.exchange_signal(wait, {"refuse_signal": number}))
        self._writer.warn(f"signal {name!r} is refused, and stays stored for a release that accepts it: {problem}")

    def _accept(self, wait: Call, number: int) -> Operation[None]:
        yield from self._gate.guard(self._writer.exchange_signal(wait, {"accept_signal": number}))
        if wait.entry.get("signal_number") == number:
            del self._signals[number]


def _problem(load: Callable[[object], object], signal: Wire) -> str | None:
    """Takes a signal, or the wait that has it."""
    try:
        load(signal.get("result"))
    except MillpondError as error:
        return str(error)
    except Exception as error:  # noqa: BLE001 - a model's own validator can raise anything
        return f"its validator raised {type(error).__name__}"
    return None
