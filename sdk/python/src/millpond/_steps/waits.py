"""Sleeps, waits for signals, and races."""

import asyncio
import contextvars
import math
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import nullcontext, suppress
from datetime import UTC, datetime
from typing import Any, TypeAlias, TypeVar, cast

from .._errors import MillpondError, SignalTimeoutError, TerminalError, delay_seconds, invalid_field
from .._operation import Operation, Shielded
from .._options import Duration, duration, parse_duration
from .._records import Wire, replay_of
from .._stores.steps import InlineSteps
from .._wire.snapshot import Unsupported, restore, snapshot
from .._wire.typed import load_as
from .call import Call
from .lanes import Lane, LoopLane
from .runner import Steps
from .timeouts import scheduled_timeouts
from .writer import Write

K = TypeVar("K")
T = TypeVar("T")
_Loaders: TypeAlias = Mapping[str, Callable[[object], object]]
"""By the name of a signal, the conversion that validates its data."""

_racing: contextvars.ContextVar[Steps | None] = contextvars.ContextVar("millpond_race", default=None)


def sleep(
    steps: Steps, lane: Lane, name: str, length: Duration | datetime, *, is_deprecated: bool = False
) -> Operation[None]:
    fields = steps.gate.checked(f"sleep {name!r}:", lambda: _length("duration", length), name)
    if isinstance(length, datetime) and length < datetime.now(UTC):
        # It ends only now, but must win a race against the signals that were sent after its time.
        fields["replay"] = {"due": length.isoformat()}
    yield from _first_of(steps, lane, "sleep", [name], fields, {}, is_deprecated)


def sleep_until(steps: Steps, lane: Lane, name: str, time: datetime) -> Operation[None]:
    # A Unix time would be taken for a duration of decades.
    if not isinstance(time, datetime):
        steps.gate.fail(f"sleep {name!r}: {invalid_field('time', time, 'a datetime with a time zone')}", name)
    return sleep(steps, lane, name, time)


def signal_names(steps: Steps, names: Iterable[str]) -> list[str]:
    if isinstance(names, str) or not (listed := list(dict.fromkeys(names))):
        steps.gate.fail(str(invalid_field("names", names, "a list with the name of at least one signal")))
    return listed


def receive(
    steps: Steps, lane: Lane, names: list[str], timeout: Duration | None, hint: object, *, is_deprecated: bool = False
) -> Operation[tuple[str, Any]]:
    """Returns the name and data of the first signal with one of these names."""
    shown = " or ".join(map(repr, names))
    declared = steps.attempt.rules.types.signal_type
    fields = (
        {} if timeout is None else steps.gate.checked(f"wait {shown}:", lambda: _length("timeout", timeout), names[0])
    )
    loaders = steps.gate.checked(
        f"wait {shown}:", lambda: {name: load_as("data", declared(name, hint)) for name in names}, names[0]
    )
    call = yield from _first_of(steps, lane, "wait", names, fields, loaders, is_deprecated)
    try:
        if call.state == "timed_out":
            raise SignalTimeoutError(f"the signal {shown} did not arrive in time")
        return call.key.name, _parse(steps, call, loaders[call.key.name])
    except TerminalError as error:
        steps.failures.add(call, error)
        raise error from None


async def race(steps: Steps, contestants: Mapping[K, Awaitable[T]]) -> tuple[K, T]:
    """Returns the first to end, once the others have been cancelled. Tasks that the caller has created go on."""
    if not contestants:
        steps.gate.fail("race() needs at least one step, sleep or wait")
    lane = cast(LoopLane, steps.lane(is_async=True))
    token = _racing.set(steps)
    try:
        tasks = {key: asyncio.ensure_future(each) for key, each in contestants.items()}
    finally:
        _racing.reset(token)
    lane.contestants.update(tasks.values())
    own = [task for key, task in tasks.items() if task is not contestants[key]]
    try:
        await asyncio.wait(tasks.values(), return_when=asyncio.FIRST_COMPLETED)
        # Several of the caller's tasks can have ended before the race.
        winner = min((key for key, task in tasks.items() if task.done()), key=lambda key: lane.last_order(tasks[key]))
        lane.note_winner(tasks[winner])
    finally:
        for task in own:
            task.cancel()
        await asyncio.gather(*own, return_exceptions=True)
        if steps.gate.is_suspended or steps.attempt.rules.is_workflow:
            steps.gate.check_verdict()
    return winner, tasks[winner].result()


def _first_of(
    steps: Steps, lane: Lane, kind: str, names: list[str], fields: Wire, loaders: _Loaders, is_deprecated: bool
) -> Operation[Call]:
    calls = yield from steps.open(lane, kind, names)
    is_race = len(calls) > 1 or _racing.get() is steps
    if is_race:
        fields = _in_race(fields)
    try:
        if replayed := [call for call in calls if call.is_replayed]:
            winner = min(replayed, key=lambda call: call.order or 0)
            yield from steps.save_before_optional(lane, winner)
        else:
            for call in calls:
                yield from steps.save_before_optional(lane, call)
            if absent := [call for call in calls if call.state == "absent"]:
                yield from _create(steps, lane, absent, fields, is_deprecated)
            task = None if is_deprecated else calls[0].task
            seconds = seconds_left(calls[0], fields.get("duration"), is_new=calls[0] in absent)
            with steps.suspension.timeouts.watch(calls[0], task, seconds) if task else nullcontext():
                yield from _until_one_ends(steps, lane, calls, loaders)
            winner = min((call for call in calls if call.state != "pending"), key=lambda call: call.arrival)
        yield from lane.deliver(winner)
    except asyncio.CancelledError:
        yield from lane.deliver_cancellation(calls[0])
        # Any other sleep keeps its deadline for a retry, but a wait would take a signal that nothing receives.
        if steps.gate.is_open and (is_race or kind == "wait"):
            cancel(steps, calls, is_race)
        raise
    else:
        record_receipt(steps, winner)
        steps.rules.note_receipt(winner)
        cancel(steps, [call for call in calls if call is not winner], is_race)
        return winner
    finally:
        for call in calls:
            steps.close(lane, call)


def _until_one_ends(steps: Steps, lane: Lane, calls: list[Call], loaders: _Loaders) -> Operation[None]:
    while True:
        for call in calls if loaders else ():
            yield from steps.rules.screen_signals(lane, call, loaders[call.key.name])
        if any(call.state != "pending" for call in calls):
            return
        yield from steps.suspension.until_one_ends(lane, calls)


def seconds_left(call: Call, length: str | None, *, is_new: bool) -> float:
    """A new call's length is exact, whereas a deadline is on the server's clock."""
    if not is_new and "deadline" in call.entry:
        return (datetime.fromisoformat(call.entry["deadline"]) - datetime.now(UTC)).total_seconds()
    return parse_duration(length) if length else math.inf


def _in_race(fields: Wire) -> Wire:
    return fields | {"replay": fields.get("replay", {}) | {"race": True}}


def _create(steps: Steps, lane: Lane, calls: list[Call], fields: Wire, is_deprecated: bool) -> Operation[None]:
    first = calls[0]
    is_skipped = first.key.kind == "sleep" and isinstance(steps.store, InlineSteps)
    if is_skipped and not is_deprecated and first.task and (yield from cast(LoopLane, lane).enters_race(first.task)):
        fields = _in_race(fields)
    yield from lane.start(first)
    if first.key.kind == "wait" and steps.suspension.has_abandoned_wait(lane, first.key.name):
        steps.writer.warn_of_guess(
            f"an earlier wait for {first.key.name!r}, which nothing awaits, takes the next signal; cancel its task, "
            "or use job.race()",
            f"abandoned {first.key.name}",
        )
    if is_deprecated and "duration" not in fields and first.task in scheduled_timeouts(asyncio.get_running_loop()):
        steps.writer.warn(
            f"an asyncio timeout cannot end the wait for {first.key.name!r} once the job is suspended; pass `timeout` to "
            "the wait",
            f"timeout {first.key.name}",
        )
    with lane.working(first):
        steps.gate.check_open()
        yield from steps.writer.flush_before(first)
        yield Shielded(steps.gate.guard(steps.writer.write([Write(call, fields | {"order": 0}) for call in calls])))


def record_receipt(steps: Steps, call: Call, **fields: object) -> None:
    if not call.is_replayed:
        steps.defer(Write(call, {"number": call.entry["number"], "order": call.order} | fields))


def cancel(steps: Steps, calls: list[Call], is_race: bool) -> None:
    for call in calls:
        if call.state != "absent" and not call.is_replayed:
            feature = f"ending {call.key.name!r}, which has lost a race," if is_race else None
            steps.defer(Write(call, {"number": call.entry["number"], "cancel": True}, feature))


def _parse(steps: Steps, call: Call, load: Callable[[object], object]) -> object:
    """Validates a signal only once, because a validator can read the time, and a default can be random."""
    replay = replay_of(call.entry)
    data = call.entry.get("result")
    if "mismatch" in replay:
        raise TerminalError(replay["mismatch"])
    if "value" in replay:
        with suppress(Unsupported):
            return restore(replay["value"])
    try:
        value = load(data)
    except MillpondError as error:
        message = f"signal {call.key.name!r}: {error}"
        steps.rules.check_mismatch(call.key.name, message)
        record_receipt(steps, call, replay={"mismatch": message})
        raise TerminalError(message) from None
    if value is not data:
        with suppress(Unsupported):
            record_receipt(steps, call, replay={"value": snapshot(value)})
    return value


def _length(field: str, value: Duration | datetime) -> Wire:
    if isinstance(value, datetime):
        if value.utcoffset() is None:
            raise invalid_field(field, value, "a datetime with a time zone")
        value = value - datetime.now(UTC)
    return {"duration": duration(delay_seconds(value, field))}
