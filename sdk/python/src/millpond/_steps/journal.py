"""The stored steps as one run sees them: which entry belongs to a call, and which outcome comes next."""

import asyncio
import itertools
import math
from collections import Counter, defaultdict
from collections.abc import Callable
from typing import Any

from .._options import parse_duration
from .._records import Wire, replay_of
from .._step_call import KeySource
from .call import Call, StepKey, key_of


class Journal:
    def __init__(self, listing: Wire) -> None:
        steps = [step for step in listing.get("steps", []) if step["kind"] != "signal"]
        self.is_empty = not steps
        self.loaded_count = len(steps)
        self.workflow: Wire | None = listing.get("workflow")
        """The name and version of the workflow that has stored the first step."""
        self.refused_signals = [step for step in listing.get("steps", []) if step.get("refused")]
        self.linger = parse_duration(listing.get("linger") or "0s")
        self.calls: dict[StepKey, Call] = {}
        """Those that have not returned."""
        self.position = 0
        """That of the latest call."""
        self.received_order = 0
        """The greatest order of the outcomes that the task has received."""
        self.received_end_time: str | None = None
        """When the server has noted the last of them."""
        self.has_new_outcome = False
        """Whether the task has received one that no earlier run has stored as received."""
        self.was_suspended = any(not step.get("order") and step["state"] != "cancelled" for step in steps)
        """Whether an earlier run has come as far as a call whose outcome it did not receive."""
        self.may_have_unsaved_failure = _may_have_unsaved_failure(steps)
        """Whether an earlier run may have received a failure or a timeout that this one gets as a new outcome."""
        self._entries = {key_of(step): step for step in steps}
        self._key_generations: list[Wire] = listing.get("key_generations", [])
        has_optional = any(step.get("optional") for step in steps)
        self._listed = [(key_of(step), step["number"], step.get("optional")) for step in steps if has_optional]
        self._orders = itertools.count(max((step.get("order", 0) for step in steps), default=0) + 1)
        self._last_unordered_start = max((step["start_time"] for step in steps if _is_unordered(step)), default="")
        ordered = [(step["order"], key_of(step)) for step in steps if step.get("order") and not step.get("superseded")]
        self._expected: list[tuple[float, StepKey]] = sorted(ordered, reverse=True)
        self._required: list[tuple[float, StepKey]] = []
        self._starts: dict[StepKey, tuple[float, float]] = {}
        """For each required entry, the order after which an earlier run asked for it, and its own."""
        self._grace = 0.0
        self._last_order: int = max(ordered)[0] if ordered else 0
        superseded = [step["order"] for step in steps if step.get("order") and step.get("superseded")]
        self._first_emitting_order: int = min([self._last_order, *superseded])
        self._claimed: set[StepKey] = set()
        self._counts: Counter[tuple[str, str]] = Counter()
        """By kind and name, the occurrence up to which all are claimed."""
        self._causes = _repeated_causes(steps)
        self._own_causes = _repeated_causes(steps, within_branch=True)
        self._taken_over: dict[tuple[str, str], int] = {}
        """By kind and name, the latest reaction to a failure that a call has claimed while the step was running again."""

    def open(self, kind: str, name: str, after: Call | None, task: asyncio.Task[Any] | None) -> Call:
        key = self._number(kind, name)
        self._claimed.add(key)
        while (kind, name, self._counts[kind, name] + 1) in self._claimed:
            self._counts[kind, name] += 1
        self.position += 1
        entry = self._entries.pop(key, {})
        order = self._stored_order(entry)
        call = Call(key, self.position, entry, order, after, task, order is not None, self.received_order)
        if (kind, name) in self._taken_over:
            call.remember("follows", self._taken_over[kind, name])
        if self._awaits_cause(key):
            self._taken_over[kind, name] = key.occurrence
        self.calls[key] = call
        return call

    def close(self, call: Call) -> None:
        del self.calls[call.key]

    def place(self, call: Call) -> None:
        """Puts a new outcome after all others."""
        call.place(next(self._orders))

    def note_received(self, call: Call) -> None:
        self.received_order = max(self.received_order, call.order or 0)
        self.received_end_time = call.entry.get("end_time")
        self.has_new_outcome |= not call.is_replayed

    @property
    def is_behind(self) -> bool:
        """Whether an earlier run is known to have passed this point, as long as there is no new outcome."""
        return self.was_suspended or self.received_order < self._last_order

    @property
    def is_replaying(self) -> bool:
        return self.received_order < self._first_emitting_order

    def has_gap(self, above: int, below: float) -> bool:
        """Returns whether no call has asked for a stored outcome between these orders."""
        while self._expected and (self._expected[-1][0] <= above or self._expected[-1][1] in self._claimed):
            self._expected.pop()
        return bool(self._expected) and self._expected[-1][0] < below

    def require(self, is_required: Callable[[Wire], bool], grace: float) -> None:
        """Makes the run wait for a call of each such entry, and no other. Those without an order precede anything new."""
        entries = {key: step for key, step in self._entries.items() if is_required(step)}
        places = {key: step.get("order") or self._last_order + 0.5 for key, step in entries.items()}
        self._required = sorted(((place, key) for key, place in places.items()), reverse=True)
        # An outcome can cancel a slow branch, so it waits for the entries that an earlier run had asked for before it.
        requests = [(min(step.get("started_after", math.inf) + 0.5, places[key]), key) for key, step in entries.items()]
        self._expected = sorted(self._required + requests, reverse=True)
        self._starts = {key: (entries[key].get("started_after", place - 1), place) for key, place in places.items()}
        self._grace = grace

    def first_missing(self, below: float = math.inf) -> StepKey | None:
        """Returns the first required entry before this order for which no call has asked."""
        while self._required and self._required[-1][1] in self._claimed:
            self._required.pop()
        return self._required[-1][1] if self._required and self._required[-1][0] < below else None

    def first_unrequested(self) -> StepKey | None:
        """Returns the missing entry that an earlier run asked for first. The others may only be waiting for it."""
        missing = (key for key in self._starts if key not in self._claimed)
        return min(missing, key=lambda key: self._starts[key], default=None)

    @property
    def grace(self) -> float:
        """The least time for which the run waits for a branch that is not in a call."""
        return max(self.linger, self._grace if self.first_missing() else 0)

    def first_skipped(self) -> StepKey | None:
        """Returns a completed step or call for which no call has asked, unless it reacted to a failure that was retried."""
        completed = (key for key, step in self._entries.items() if step["state"] == "completed")
        return next((key for key in completed if key.kind in ("run", "call") and not self._causes.get(key)), None)

    @property
    def has_unclaimed_entries(self) -> bool:
        return bool(self._entries)

    def precedes_optional(self, key: StepKey, number: int) -> bool:
        """Returns whether the call with this key can have led to the optional entry with this number."""
        return any(each == key and (is_optional or own < number) for each, own, is_optional in self._listed)

    def key_source(self, key: StepKey, first: int) -> KeySource:
        """Returns that of a step which shares its idempotency key with the occurrences from `first` on."""
        named = (each for each in self._key_generations if each["name"] == key.name)
        generations = (each["generation"] for each in named if first <= each["occurrence"] <= key.occurrence)
        return KeySource(key.name, first, max(generations, default=0))

    def is_repeated(self, key: StepKey) -> bool:
        return key.occurrence > 1 or key._replace(occurrence=2) in self._entries

    def free(self) -> None:
        self._entries.clear()

    def _number(self, kind: str, name: str) -> StepKey:
        """An entry that reacted to a failure is left to that step's branch while the step is running again.

        If the reaction came from another task, as around a `gather`, a second failure can lead to the same call, which
        must find its entry. So that entry is passed over only in favour of another stored one, and not of one that
        `follows` it: the run that stored that one had already given the entry to a call while the step was running.
        """
        fallback = None
        occurrence = self._counts[kind, name]
        while True:
            occurrence += 1
            key = StepKey(kind, name, occurrence)
            if key in self._claimed or any(cause in self.calls for cause in self._own_causes.get(key, ())):
                continue
            if key not in self._entries:
                return fallback or key
            follows = replay_of(self._entries[key]).get("follows")
            if fallback and isinstance(follows, int) and follows >= fallback.occurrence:
                return fallback
            if not self._awaits_cause(key):
                return key
            fallback = fallback or key

    def _awaits_cause(self, key: StepKey) -> bool:
        return any(cause in self.calls for cause in self._causes.get(key, ()))

    def _stored_order(self, entry: Wire) -> int | None:
        if not entry or entry.get("superseded") or entry["state"] == "pending":
            return None
        if "order" in entry:
            return entry["order"] or None
        return 0 if entry["kind"] == "run" or entry["end_time"] <= self._last_unordered_start else None


def _may_have_unsaved_failure(steps: list[Wire]) -> bool:
    """A run that has received one, and was then suspended, has also left the call that it waited for."""
    unreceived = [step for step in steps if not step.get("order") and step["state"] != "cancelled"]
    states = (step["state"] for step in unreceived if not step.get("superseded"))
    return len(unreceived) > 1 and any(state in ("failed", "timed_out") for state in states)


def _is_unordered(step: Wire) -> bool:
    """Returns whether a worker or a server of 0.4.0 has stored it."""
    return "order" not in step and "error" not in step


def _repeated_causes(steps: list[Wire], *, within_branch: bool = False) -> dict[StepKey, frozenset[StepKey]]:
    """Returns for each entry the failures that led to it, and that were superseded since."""
    by_number = {step["number"]: step for step in steps}
    causes: dict[StepKey, frozenset[StepKey]] = defaultdict(frozenset)
    for step in steps:
        replay = replay_of(step)
        cause = by_number.get(replay.get("after"))
        if cause and not (within_branch and replay.get("joined")):
            inherited = causes[key_of(cause)]
            is_repeated = cause.get("superseded") or cause.get("tries", 1) > 1
            causes[key_of(step)] = inherited | {key_of(cause)} if is_repeated else inherited
    return causes
