"""Creates, awaits or replays one call. Once its children are sent, it behaves as a wait for a signal."""

import asyncio
from contextlib import nullcontext
from typing import Any

from .._operation import Operation
from .._records import Wire, replay_of
from .._steps import waits
from .._steps.call import Call
from .._steps.lanes import Lane
from .._steps.rules import Change
from .._steps.runner import Steps
from .digests import digests_of, is_reordered
from .outcomes import UnusableOutcome, read_outcomes
from .request import CallRequest
from .upload import Upload


def run_call(steps: Steps, lane: Lane, request: CallRequest) -> Operation[Any]:
    fields = steps.gate.checked(f"call {request.name!r}:", request.checked_fields, request.name)
    digests = digests_of(request.jobs)
    [call] = yield from steps.open(lane, "call", [request.name])
    try:
        _check_same_children(steps, call, len(request.jobs), digests)
        if replay := call.replay | ({"digests": digests} if digests else {}):
            fields["replay"] = replay
        if digests:
            # A receipt replaces the replay data.
            call.remember("digests", replay_of(call.entry).get("digests", digests))
        if not request.detached:
            steps.failures.expect_receipt(call)
        yield from steps.save_before_optional(lane, call)
        yield from _until_ended(steps, lane, call, request, fields)
        raises = call.state == "failed" and not request.return_exceptions
        is_held = raises and steps.rules.holds_failures and call.order is None
        if not is_held:
            # However long the outcomes take to read, later ones must not overtake them.
            lane.hold(call)
        with lane.working(call):
            outcome = yield from read_outcomes(steps, call.entry, request)
        yield from steps.deliver_failure(lane, call) if is_held else lane.deliver(call)
        if isinstance(outcome, UnusableOutcome):
            steps.gate.fail(str(outcome), request.name)
        if not is_held:
            waits.record_receipt(steps, call)
        if isinstance(outcome, Exception):
            steps.failures.add(call, outcome)
            raise outcome
        if call.state == "failed":
            steps.failures.raised.add_returned(call, outcome)
    except asyncio.CancelledError:
        yield from lane.deliver_cancellation(call)
        if steps.gate.is_open:
            waits.cancel(steps, [call], is_race=False)
        raise
    finally:
        steps.close(lane, call)
    if request.is_single:
        return outcome[0]
    return tuple(outcome) if isinstance(request.jobs, tuple) else outcome


def _check_same_children(steps: Steps, call: Call, total: int, digests: Wire | None) -> None:
    """Results are matched by position, so a replay with another list would mix them up."""
    name = call.key.name
    check = steps.rules.check_children
    if call.entry.get("input_changed"):
        # A repair has kept its outcome. The server refuses another total if children remain to be sent.
        return
    if call.entry and (stored := call.entry["call"]["total"]) != total:
        check(name, Change.POSITIONS, f"call {name!r} has {total} jobs, but had {stored} in an earlier run")
    earlier = replay_of(call.entry).get("digests")
    if not digests or not earlier or digests == earlier:
        return
    if is_reordered(digests, earlier):
        check(name, Change.POSITIONS, f"call {name!r} has its jobs in another order than in an earlier run")
    change = Change.IDS if digests["contents"] == earlier["contents"] else Change.CONTENTS
    check(name, change, f"call {name!r} has other jobs than in an earlier run")


def _until_ended(steps: Steps, lane: Lane, call: Call, request: CallRequest, fields: Wire) -> Operation[None]:
    is_new = call.state == "absent"
    yield from Upload(steps, call, request, fields).run(lane)
    if call.state == "pending":
        seconds = waits.seconds_left(call, fields.get("timeout"), is_new=is_new)
        with steps.suspension.timeouts.watch(call, call.task, seconds) if call.task else nullcontext():
            yield from steps.suspension.until_one_ends(lane, [call])
