"""The steps, sleeps and waits of one run of a job, which its threads and coroutines share.

However often the job is suspended or retried, the task takes one path: once a step has depended on an outcome, every
run gets that outcome in the same order. The exception is the error that ended an attempt, whose step runs again.
"""

import asyncio
import re
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from contextvars import Context
from typing import TypeAlias, cast

from .._attempt.state import AttemptState
from .._clock import call_later, now
from .._errors import DepartureError, JobSuspended, MillpondError, TaskInterrupted, TerminalError, invalid_field, leaves
from .._operation import Operation, Sleep
from .._records import Wire
from .._running import running
from .._step_call import running_step
from .._stores.steps import InlineSteps, ServerSteps, StaleLease
from .branches import Activity, Branches
from .call import Call, current_task
from .emitter import Emitter
from .failures import Blame, Failures
from .gate import Gate
from .journal import Journal
from .lanes import CHECK_INTERVAL, Lane, LoopLane
from .logbook import Logbook
from .rules import StepRules
from .suspension import Suspension
from .writer import POLL_INTERVAL, Write, Writer

AnnounceRetry: TypeAlias = Callable[[AttemptState, str, Exception, float], Operation[None]]
"""Reports a failed try of a workflow's step that will be retried, given its name, error and duration."""

_NAME = re.compile(r"[^\x00-\x1f\x7f-\x9f\ud800-\udfff]+")
_NAME_BYTES_MAX = 255
_REFUSED_CALLS_MAX = 10
_NAMED_STEPS_MAX = 5


class Steps:
    def __init__(
        self,
        attempt: AttemptState,
        store: InlineSteps | ServerSteps,
        listing: Wire,
        create_rules: Callable[[Gate, Journal, Writer, str], StepRules],
        emitter: Emitter,
        logbook: Logbook,
        stubs: Mapping[str, Callable[..., object]],
        announce_retry: AnnounceRetry,
    ) -> None:
        self.announce_retry = announce_retry
        self.attempt = attempt
        self.emitter = emitter
        self.stubs = stubs
        self.store = store
        self.stored_input = listing.get("input")
        self.gate = Gate(attempt)
        self.journal = Journal(listing)
        self.writer = Writer(self.gate, store, listing, emitter)
        self.rules = create_rules(self.gate, self.journal, self.writer, store.scope)
        self.suspension = Suspension(self.gate, self.journal, self.writer, store, self.rules)
        self.failures = Failures(self.gate, self.journal, self.writer, store, self.rules)
        self.has_cancelled_task = False
        self._logbook = logbook
        self._refused_calls = 0
        self._awaited_at_refusal: dict[object, object] = {}
        self._lanes: dict[object, Lane] = {}
        self._compensated: list[Write] = []
        """The receipts that preceded an optional step. That starts nothing, but it has already reacted to them."""
        self._request: asyncio.Event | None = None
        """Set by the next call, for a workflow that waits at its end."""
        self._has_run_steps = False
        self._has_raised = False
        self._has_failed_by_replay = False
        self._is_settled = False

    def lane(self, *, is_async: bool) -> Lane:
        owner = asyncio.get_running_loop() if is_async else threading.current_thread()
        if lane := self._lanes.get(owner):
            return lane
        check = self.rules.check_progress
        if is_async:
            lane = LoopLane(self.gate, self.journal, check, Branches(_branch_test(), self.attempt.coroutine))
        return self._lanes.setdefault(owner, lane or Lane(self.gate, self.journal, check))

    @property
    def waits_for_release(self) -> bool:
        """Whether the run has departed, and another release may take the job. A test or an inline job has no other."""
        has_workers = isinstance(self.store, ServerSteps) and not self.attempt.replays_every_step
        return has_workers and isinstance(self.gate.verdict, DepartureError)

    def describe_held_failure(self) -> str | None:
        """Names a failure that waits for running steps. One of those may await it, as through a lock or `shield`."""
        calls = self.journal.calls.copy().values()
        held = [call for call in calls if call.state == "failed" and call.order is None]
        steps = [repr(call.key.name) for call in calls if call.key.kind == "run" and call.state == "absent"]
        if not (self.rules.holds_failures and held and steps):
            return None
        return (
            f"the failure of {held[0].key.name!r} was waiting for the step {' and '.join(steps[:_NAMED_STEPS_MAX])}; "
            "if that awaits the failed branch or its lock, await it in the workflow, before the step"
        )

    def may_release(self) -> bool:
        return self.rules.may_release(list(self._lanes.values()))

    def keep_input(self, parsed: Wire) -> None:
        # An older server reports the first thing that it does not know, which must be a field.
        self.writer.defer(Write(None, {"replay": parsed, "kind": "input", "name": "input"}), 0)

    def save_input(self) -> Operation[None]:
        return self.gate.guard(self.writer.write(self.writer.unsaved))

    def open(self, lane: Lane, kind: str, names: list[str]) -> Operation[list[Call]]:
        for name in names:
            self._check_call(name)
        while True:
            with self.gate.lock:
                if self.gate.is_open:
                    task = current_task() if isinstance(lane, LoopLane) else None
                    self.rules.note_start(lane, kind, names)
                    calls = [self.journal.open(kind, name, self.rules.cause_in(lane), task) for name in names]
                    if self._request:
                        self._request.set()
                    if any(call.entry.get("optional") for call in calls):
                        self._check_optional(calls)
                        self._compensated = self.writer.unsaved
                    return calls
                self.suspension.note_late_branch()
            if self._is_settled:
                yield from self.suspension.wake_for_late_branch(is_settled=True)
            if self.gate.verdict and not self.gate.is_suspended:
                yield from self._stop_endless_loop(lane)
            self.gate.check_open()

    def _check_optional(self, calls: list[Call]) -> None:
        try:
            for call in calls:
                if call.entry.get("optional"):
                    self.rules.check_optional(call, self.failures.raised)
        except BaseException:
            # The end of the run waits for every open call.
            for call in calls:
                self.journal.close(call)
            raise

    def close(self, lane: Lane, call: Call) -> None:
        with self.gate.lock:
            self.journal.close(call)
            self.suspension.note_change()
            if call.is_replayed:
                self.suspension.resume_cost.note_replay()
        lane.leave(call)

    def defer(self, write: Write) -> None:
        self.writer.defer(write, self.journal.position)

    def deliver_failure(self, lane: Lane, call: Call) -> Operation[None]:
        """Also receives the failures beside it. A manual retry would otherwise run them after their compensation."""
        for each in (yield from lane.deliver_alone(call)):
            # Even a call that is already open stores the receipt before it starts.
            self.writer.defer(Write(each, {"number": each.entry["number"], "order": each.order}, has_replay=False), 0)

    def save_before_optional(self, lane: Lane, call: Call) -> Operation[None]:
        """Stores the receipts that a compensation from before a manual retry follows. The run may never reach its end."""
        if call.entry.get("optional"):
            if call.is_replayed:
                lane.hold(call)
            with lane.working(call):
                yield from self.writer.flush_before(call)

    def note_effect(self) -> None:
        self._has_run_steps = True

    def note_try_end(self) -> None:
        if self.attempt.replays_every_step:
            self.attempt.stop_between_steps()

    def check_completion(self) -> None:
        """Precedes `complete()`, whose commit no verdict could undo."""
        self.rules.check_progress(None)
        self._replay_for_test()

    async def await_slow_branches(self, error: BaseException | None) -> None:
        """Lets the branches that outlive a workflow ask for their entries. The run ends before those calls go on."""
        if not self.journal.first_missing() or not (error is None or isinstance(error, Exception)):
            return
        lane = cast(LoopLane, self.lane(is_async=True))
        limit = lane.patience(Activity.BACKGROUND, now())
        request = asyncio.Event()
        self._request = request
        while self.gate.is_open and self.journal.first_missing() and now() < limit and len(lane.branches.tasks()) > 1:
            request.clear()
            timer = call_later(lane.branches.loop, CHECK_INTERVAL, request.set)
            await request.wait()
            timer.cancel()

    def check_end(self, error: BaseException | None) -> None:
        """Leaves any verdict to `raise_verdict`."""
        if self.gate.is_open and (error is None or isinstance(error, Exception)):
            with suppress(TaskInterrupted, JobSuspended):
                self.rules.check_end(error)
                if error is None:
                    self._replay_for_test()

    def note_end(self, error: BaseException | None) -> None:
        self._has_raised = error is not None
        self._has_failed_by_replay = error is not None and self.failures.is_replayed(error)
        self.suspension.note_late_branch()

    def check_try(self, *, is_retry: bool) -> None:
        """Lets only a first try start after the task has ended. A retry could undo the task's compensation."""
        if is_retry or self._has_failed_by_replay:
            self.gate.check_open()
        else:
            self.gate.check_verdict()

    def check_upload(self) -> None:
        """A call's jobs are still sent after the task has returned. After an error, its retry sends the rest."""
        self.check_try(is_retry=self._has_raised)

    def join(self) -> Operation[None]:
        """Lets the steps in flight finish and be stored, unless the attempt is cancelled."""
        for call in self.suspension.waiting.copy():
            call.wake()
        try:
            while self._in_flight() and not self.attempt.is_cancelled:
                yield Sleep(POLL_INTERVAL)
        finally:
            for task in (call.task for call in self._in_flight()):
                if task and not task.cancelling():
                    # The loop of another thread may have closed meanwhile.
                    with suppress(RuntimeError):
                        task.get_loop().call_soon_threadsafe(task.cancel)

    def raise_verdict(self, error: BaseException | None) -> None:
        """Overrules the task's result or `error`, unless a step raised that before a suspension or its repeat."""
        verdict = self.gate.verdict
        may_yield = isinstance(verdict, JobSuspended) or self.failures.outranks_refusal(error)
        if may_yield and error is not None and self.failures.is_unsaved_step_error(error):
            is_unwinding = any(isinstance(each, JobSuspended) for each in leaves(error))
            if not is_unwinding or self.writer.is_older_server:
                self.gate.replace_verdict(None)
        if self.gate.verdict:
            raise self.gate.verdict

    def conclude(self, error: BaseException | None) -> Operation[Blame]:
        """Stores what is unsaved, once the task and its middleware have ended."""
        try:
            if self.attempt.is_cancelled:
                return Blame({})
            if self._compensated and not self.waits_for_release:
                yield from self.writer.write([write for write in self.writer.unsaved if write in self._compensated])
            if self.gate.is_suspended:
                yield from self._save_for_next_run()
            elif self.gate.refusal and self.gate.verdict is self.gate.refusal:
                blame = yield from self.failures.after_error(self.gate.refusal, has_run_steps=self._has_run_steps)
                return blame._replace(is_refused_repeat=True)
            elif self.waits_for_release:
                return Blame({"departed": True})
            elif error is None:
                yield from self.failures.after_return()
            elif not self.gate.verdict:
                return (yield from self.failures.after_error(error, has_run_steps=self._has_run_steps))
            return Blame({})
        finally:
            self._is_settled = True

    def free(self) -> list[BaseException | None]:
        """Returns the errors whose tracebacks still hold the task's variables."""
        self.journal.free()
        self.rules.free()
        self.suspension.free()
        self._lanes.clear()
        self._awaited_at_refusal = {}
        return [self.gate.verdict, *self.gate.snoozes, *self.failures.free()]

    def _stop_endless_loop(self, lane: Lane) -> Operation[None]:
        """Cancels a task that keeps calling steps after its verdict, as `gather` with `return_exceptions` hides that."""
        self._refused_calls += 1
        if self._refused_calls <= _REFUSED_CALLS_MAX:
            return
        if isinstance(lane, LoopLane) and (main := lane.branches.main):
            blocked = [task for task, activity in lane.activities().items() if activity is Activity.BLOCKED]
            awaited = {task: getattr(task, "_fut_waiter", None) for task in blocked}
            # The branches of one wide `gather` are no loop, and must be left to clean up.
            earlier = self._awaited_at_refusal
            is_next_round = any(earlier.get(task, future) is not future for task, future in awaited.items())
            self._awaited_at_refusal = awaited
            # A task that awaits anything but its branches may be cleaning up too.
            is_blocked = main in awaited and not self._in_flight()
            if is_next_round and is_blocked and not self.attempt.has_ended and not main.cancelling():
                self.has_cancelled_task = main.cancel()
        # Only its timeout ends a loop that catches `BaseException`, and other jobs must go on meanwhile.
        yield Sleep(CHECK_INTERVAL)

    def _save_for_next_run(self) -> Operation[None]:
        unsaved = self.writer.unsaved
        # A timeout or a failed call without a stored receipt is one that a manual retry can repeat.
        may_repeat = any(write.call and write.call.state in ("timed_out", "failed") for write in unsaved)
        has_effects = self._has_run_steps or (self._logbook.has_news and not may_repeat)
        try:
            if has_effects or any(write.fields.keys() - {"number", "order"} for write in unsaved):
                yield from self.writer.write(unsaved)
        except StaleLease:
            return
        except (MillpondError, TerminalError) as error:
            self.gate.replace_verdict(error)
            return
        yield from self.suspension.wake_for_late_branch(is_settled=False)
        self.suspension.limit_for_working_branch()

    def _replay_for_test(self) -> None:
        if self.attempt.replays_every_step and self.attempt.is_stopping:
            self.gate.suspend("the test replays the workflow after its last step", {})

    def _in_flight(self) -> list[Call]:
        return [call for call in self.journal.calls.copy().values() if call.state != "pending"]

    def _check_call(self, name: object) -> None:
        if not isinstance(name, str) or not _NAME.fullmatch(name) or len(name.encode()) > _NAME_BYTES_MAX:
            expected = f"printable text of 1 to {_NAME_BYTES_MAX} bytes"
            self.gate.fail(str(invalid_field("the name of a step", name, expected)))
        if (outer := running_step.get()) and outer.job_id == self.attempt.id:
            self.gate.fail(
                f"{name!r} is inside the step {outer.name!r}, which cannot contain a step, sleep, wait or call", name
            )


def _branch_test() -> Callable[[Context], bool]:
    """Returns a test for the contexts of the caller's fellow branches, outside the functions of their steps."""
    job = running.get(None)
    outer_step = running_step.get()
    return lambda context: context.get(running) is job and context.get(running_step) is outer_step
