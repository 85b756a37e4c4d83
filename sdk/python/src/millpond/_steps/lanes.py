"""Decides when a call may start or return.

On an event loop, outcomes are delivered one at a time and in their stored order, and the task reacts fully to each
before the next. So every run makes the same calls in the same order. Nothing tells when a thread has reacted, so
threads are not ordered among each other.
"""

import asyncio
import heapq
import math
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from contextvars import Context
from weakref import WeakKeyDictionary, WeakSet

from .._clock import call_later, now
from .._operation import Operation, Sleep
from .branches import Activity, Branches
from .call import Call, Park
from .gate import Gate
from .journal import Journal
from .timeouts import awaited_by
from .writer import POLL_INTERVAL

CHECK_INTERVAL = 0.02
GRACE = 2.0
"""How long the run waits for a branch that may be about to call a step."""

# It is limited because a heartbeat that never ends looks like a slow query.
BUSY_WAIT = 30.0
# The iterations of the loop after which a reaction counts as complete. A branch can spin on `sleep(0)`.
_TURNS_MAX = 64
_DEADLOCK_INTERVAL = 1.0


class Lane:
    """The blocking calls of one thread."""

    def __init__(self, gate: Gate, journal: Journal, check_progress: Callable[[Call], None]) -> None:
        self.cause: Call | None = None
        """The call to whose outcome the task is reacting."""
        self._gate = gate
        self._journal = journal
        self._check_progress = check_progress

    @property
    def after(self) -> Call | None:
        return self.cause and (self.cause.after if self.cause.error is None else self.cause)

    @property
    def held_failures(self) -> int:
        """The number of calls in `deliver_alone`."""
        return 0

    def start(self, call: Call) -> Operation[None]:
        """Returns when a call that has no entry may have its effect."""
        self._check_progress(call)
        yield from ()

    def working(self, call: Call) -> AbstractContextManager[None]:
        """Marks the span in which a call runs its function or writes."""
        return nullcontext()

    def place(self, call: Call) -> Operation[None]:
        """Gives the new outcome of a step its order."""
        self._journal.place(call)
        yield from ()

    def withdraw(self, call: Call) -> None:
        """Undoes `place`, so that later outcomes do not wait for the step."""
        call.withdraw()

    def hold(self, call: Call) -> None:
        """Keeps later outcomes back until the call has returned."""

    def deliver(self, call: Call) -> Operation[None]:
        """Returns when the task may have the call's outcome. A sleep or wait gets its order here."""
        self._check_progress(call)
        if call.order is None:
            self._journal.place(call)
        self.react_to(call)
        yield from ()

    def deliver_alone(self, call: Call) -> Operation[list[Call]]:
        """Delivers a failure that has no order, once no other step is running or waiting for a retry.

        Returns the calls that have got their orders: the failures beside it follow before anything new starts.
        """
        self._gate.check_open()
        yield from Lane.deliver(self, call)
        return [call]

    def deliver_cancellation(self, call: Call) -> Operation[None]:
        yield from ()

    def react_to(self, call: Call) -> None:
        self.cause = call
        with self._gate.lock:
            self._journal.note_received(call)

    def leave(self, call: Call) -> None:
        """Forgets a call, however it has ended."""

    def patience(self, activity: Activity, since: float) -> float:
        """Returns the time until which the run waits for branches that are not in a call."""
        seconds = max(BUSY_WAIT if activity is Activity.BUSY else GRACE, self._journal.grace) if activity else 0
        return self._gate.attempt.time_after(since, seconds)


class LoopLane(Lane):
    """The calls that are awaited on one event loop."""

    def __init__(
        self, gate: Gate, journal: Journal, check_progress: Callable[[Call], None], branches: Branches
    ) -> None:
        super().__init__(gate, journal, check_progress)
        self.branches = branches
        self.contestants: WeakSet[object] = WeakSet()
        """The tasks that have been in a race."""
        self._parked: set[Call] = set()
        self._starting: list[Call] = []
        self._failed: dict[Call, None] = {}
        """The steps and calls whose failures wait for running steps, in the order in which they failed."""
        self._arrived: set[Call] = set()
        """The ended sleeps and waits that have no order yet."""
        self._placed: set[Call] = set()
        self._queue: list[tuple[int, int, Call]] = []
        self._cancelled: list[tuple[int, Call]] = []
        self._working: dict[Call, int] = {}
        """With the cancellations that each call's task had before."""
        self._creating: set[Call] = set()
        """The sleeps and waits with a write in flight, such as their creation or the refusal of a signal."""
        self._last_orders: WeakKeyDictionary[object, float] = WeakKeyDictionary()
        """By task, the order of its latest outcome."""
        self._replayed_order = 0
        self._skips_gaps = False
        self._held_since = math.inf
        self._timer: asyncio.TimerHandle | threading.Timer | None = None
        self._turns: int | None = None
        """The iterations since the last change, or None once the task has reacted to it."""

    @property
    def is_reacting(self) -> bool:
        return self._turns is not None

    @property
    def held_failures(self) -> int:
        return len(self._failed)

    def activities(self) -> dict[object, Activity]:
        return self.branches.activities({call.task for call in self._journal.calls.copy().values()})

    def start(self, call: Call) -> Operation[None]:
        # Replay comes first, because it can cancel the call, as it did the loser of a race.
        # So can the reaction to a new outcome, and each later run of a workflow would then have to ask for the step.
        is_reaction = self._gate.attempt.rules.is_workflow and self.cause
        may_wait = call.key.kind != "run" or not self._journal.is_empty or self._failed or is_reaction
        if may_wait and not self._is_alone(call):
            self._starting.append(call)
            yield from self._park(call)
        yield from super().start(call)

    @contextmanager
    def working(self, call: Call) -> Iterator[None]:
        self._working[call] = _cancellations(call)
        if call.key.kind in ("sleep", "wait"):
            self._creating.add(call)
        try:
            yield
        finally:
            del self._working[call]
            if call in self._creating:
                self._creating.remove(call)
                self._schedule()

    def place(self, call: Call) -> Operation[None]:
        # A wait that is being created, or is refusing a signal, can get an earlier signal.
        while self._creating:
            yield Sleep(POLL_INTERVAL)
        self._place_arrived()
        self._journal.place(call)
        self.hold(call)

    def withdraw(self, call: Call) -> None:
        super().withdraw(call)
        self._placed.discard(call)
        self._queue = [entry for entry in self._queue if entry[2] is not call]
        heapq.heapify(self._queue)
        self._schedule()

    def hold(self, call: Call) -> None:
        if call.order is None:
            self._arrived.add(call)
        elif call not in self._placed:
            self._placed.add(call)
            heapq.heappush(self._queue, (call.order, call.position, call))

    def deliver(self, call: Call) -> Operation[None]:
        if not self._is_alone(call):
            self.hold(call)
            yield from self._park(call)
        yield from super().deliver(call)
        self._note_order(call)

    def deliver_alone(self, call: Call) -> Operation[list[Call]]:
        if not self._is_alone(call):
            self._failed[call] = None
            yield from self._park_failure(call)
            # A branch that awaited something else can have started a step since the release.
            while call.order is None and self._has_running_step():
                yield from self._park_failure(call)
        is_first = call.order is None
        yield from super().deliver_alone(call)
        self._note_order(call)
        if not is_first:
            return []
        others = [each for each in self._failed if each.order is None]
        for each in others:
            self._journal.place(each)
            self.hold(each)
        return [call, *others]

    def _note_order(self, call: Call) -> None:
        if call.task and call.task is not self.branches.main:
            self._last_orders[call.task] = call.order or 0

    def last_order(self, task: object) -> float:
        return self._last_orders.get(task, math.inf)

    def note_winner(self, task: object) -> None:
        """The caller can itself be a contestant of another race."""
        self._last_orders[asyncio.current_task()] = self.last_order(task)

    def enters_race(self, task: asyncio.Task[object]) -> Operation[bool]:
        """Returns whether a task is raced. One that nothing awaits yet can be, after the steps that come first."""
        limit = self.patience(Activity.BUSY, now())
        while task not in self.contestants and not self.branches.is_awaited(task) and now() < limit:
            calls = self._journal.calls.copy().values()
            if not self.is_reacting and all(call.key.kind == "sleep" or call.state == "pending" for call in calls):
                break
            yield Sleep(POLL_INTERVAL)
        return task in self.contestants

    def deliver_cancellation(self, call: Call) -> Operation[None]:
        """A TaskGroup cancels in no fixed order, and a running function takes longer to stop than a replayed one."""
        self.leave(call)
        if self._gate.is_open:
            heapq.heappush(self._cancelled, (call.position, call))
            self._parked.add(call)
            while call in self._parked:
                with suppress(asyncio.CancelledError):
                    yield Park(call)

    def leave(self, call: Call) -> None:
        self._parked.discard(call)
        self._placed.discard(call)
        self._arrived.discard(call)
        self._failed.pop(call, None)
        if call in self._starting:
            self._starting.remove(call)
        if self._journal.calls or self.after or call.task is not self.branches.main:
            self._schedule()
        else:
            # Nothing waits for the end of this reaction, so a plain sequence of steps costs no callbacks.
            self.cause = None

    def _is_alone(self, call: Call) -> bool:
        """Returns whether nothing can precede the call. Another task can be eager, with its creator still running."""
        is_only = call.task is self.branches.main and len(self._journal.calls) == 1
        return is_only and not self._has_gap(call) and self.branches.can_run() is False

    def _park(self, call: Call) -> Operation[None]:
        self._parked.add(call)
        self._schedule()
        while call in self._parked:
            yield Park(call)

    def _park_failure(self, call: Call) -> Operation[None]:
        """The first failure looks for a deadlock on behalf of all."""
        self._parked.add(call)
        self._schedule()
        while call in self._parked:
            self._gate.check_verdict()
            if next(iter(self._failed)) is call:
                self._refuse_deadlock()
            yield Park(call, _DEADLOCK_INTERVAL)

    def _refuse_deadlock(self) -> None:
        failed: dict[object, Call] = {call.task: call for call in self._failed}
        for step in self._working:
            for task in failed.keys() & awaited_by(step.task) if step.task else ():
                self._gate.fail(
                    f"step {step.key.name!r} awaits {failed[task].key.name!r}, whose failure waits for the running "
                    "steps; await that in the workflow, before the step",
                    step.key.name,
                )

    def _release(self, call: Call) -> None:
        self._held_since = math.inf
        self._parked.discard(call)
        call.wake()
        self._schedule()

    def _schedule(self) -> None:
        if self._timer:
            self._timer.cancel()
        if self._turns is None and not self.branches.loop.is_closed():
            self.branches.loop.call_soon(self._turn, context=Context())
        self._turns = 0

    def _turn(self) -> None:
        self._turns = (self._turns or 0) + 1
        if self._turns < _TURNS_MAX and self.branches.can_run() is not False:
            self.branches.loop.call_soon(self._turn, context=Context())
            return
        self._turns = None
        if self._waits_for_cancellation():
            self._check_later()
        elif self._cancelled:
            self._release(heapq.heappop(self._cancelled)[1])
        else:
            self.cause = None
            self._advance()

    def _advance(self) -> None:
        first = self._first()
        if not self._parked:
            return
        if self._waits_for_gap(first):
            self._check_later()
            return
        if self._failed and not (first or self._starting or self._creating or self._has_running_step()):
            self._release(next(iter(self._failed)))
            return
        if not first and not self._creating:
            self._place_arrived()
            first = self._first()
        if first and first in self._parked:
            if first.is_replayed:
                self._replayed_order = max(self._replayed_order, first.order or 0)
            self._release(first)
        elif not (first and first.is_replayed):
            for call in self._starting:
                self._release(call)
            self._starting.clear()

    def _has_running_step(self) -> bool:
        """Includes a failed call that is still reading its outcomes."""
        calls = (call for call in self._journal.calls.copy().values() if call not in self._failed)
        return any(call.key.kind == "run" or call.state == "failed" for call in calls)

    def _first(self) -> Call | None:
        while self._queue and self._queue[0][2] not in self._placed:
            heapq.heappop(self._queue)
        return self._queue[0][2] if self._queue else None

    def _place_arrived(self) -> None:
        for call in sorted(self._arrived, key=lambda call: call.arrival):
            self._journal.place(call)
            self.hold(call)
        self._arrived.clear()

    def _waits_for_cancellation(self) -> bool:
        stopping = {call: _cancellations(call) for call, count in self._working.items() if _cancellations(call) > count}
        if stopping and self._may_wait(Activity.BUSY):
            return True
        # A function can ignore its cancellation.
        self._working |= stopping
        return False

    def _has_gap(self, call: Call | None) -> bool:
        if self._journal.is_empty:
            return False
        below = math.inf if not call or call.order is None else call.order
        with self._gate.lock:
            return not self._skips_gaps and self._journal.has_gap(self._replayed_order, below)

    def _waits_for_gap(self, first: Call | None) -> bool:
        """An earlier outcome belongs to a branch that awaits something else first, or to code that no longer runs."""
        if not self._has_gap(first) or not (activity := max(self.activities().values(), default=Activity.BLOCKED)):
            return False
        self._skips_gaps = not self._may_wait(activity)
        return not self._skips_gaps

    def _may_wait(self, activity: Activity) -> bool:
        self._held_since = min(self._held_since, now())
        return self._gate.is_open and now() < self.patience(activity, self._held_since)

    def _check_later(self) -> None:
        self._timer = call_later(self.branches.loop, CHECK_INTERVAL, self._schedule, Context())


def _cancellations(call: Call) -> int:
    return call.task.cancelling() if call.task else 0
