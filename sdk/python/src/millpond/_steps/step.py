"""Runs, retries or replays one step."""

import asyncio
import functools
from collections.abc import Callable
from typing import Any

from .._clock import now
from .._errors import RetryAfterError, SnoozeError, chosen_outcome
from .._integrations import tracing
from .._operation import Operation, Shielded, Sleep
from .._options import duration, given
from .._records import Wire, replay_of
from .._wire.stored_error import stored_error
from .branches import has_outlived_gather
from .call import Call, StepCall
from .lanes import CHECK_INTERVAL, GRACE, Lane
from .rules import StepOptions, StepResults
from .runner import Steps
from .writer import Write


def run_step(
    steps: Steps, lane: Lane, options: StepOptions, name: str, function: Callable[..., object], args: Any, kwargs: Any
) -> Operation[Any]:
    results = steps.rules.results_of(name, function, options)
    [call] = yield from steps.open(lane, "run", [name])
    try:
        bound = functools.partial(steps.stubs.get(name, function), *args, **kwargs)
        return (yield from _Step(steps, lane, call, options, bound, results).run())
    finally:
        steps.close(lane, call)


class _Step:
    def __init__(
        self,
        steps: Steps,
        lane: Lane,
        call: Call,
        options: StepOptions,
        function: "functools.partial[object]",
        results: StepResults,
    ) -> None:
        self._steps = steps
        self._gate = steps.gate
        self._attempt = steps.attempt
        self._lane = lane
        self._call = call
        self._name = call.key.name
        self._options = options
        self._retries = steps.rules.default_retries if options.retries is None else options.retries
        self._function = function
        self._results = results
        self._error: BaseException | None = None
        self._started = now()
        self._duration = 0.0
        self._key = steps.rules.key_of(call, function, has_retries=self._retries is not None)
        steps.failures.note_step(call, has_breaker=options.circuit_breaker)

    def run(self) -> Operation[Any]:
        call = self._call
        try:
            yield from self._steps.save_before_optional(self._lane, call)
            if self._was_interrupted:
                yield from self._await_cancellation()
            while call.order is None and call.state != "failed":
                if self._is_retry:
                    self._steps.failures.note_retry(call)
                if call.state == "pending":
                    yield from self._steps.suspension.until_one_ends(self._lane, [call])
                yield from self._try()
            if call.order is None:
                self._steps.failures.note_retry(call)
                yield from self._steps.deliver_failure(self._lane, call)
            else:
                yield from self._lane.deliver(call)
        except asyncio.CancelledError as cancellation:
            yield from self._lane.deliver_cancellation(call)
            if self._steps.rules.stores_cancellations:
                self._note_cancellation(cancellation)
            raise
        if call.state == "completed":
            return self._results.load(call.entry)
        rules = self._steps.rules
        error = rules.restore_error(call) if self._error is None or rules.holds_failures else self._error
        if call.state == "absent":
            self._steps.defer(Write(call, self._failure(error) | {"order": call.order}))
        self._steps.failures.add(call, error)
        context = error.__context__ if rules.holds_failures else None
        try:
            raise error
        finally:
            if context is not None:
                # Inside an `except` block, `raise` has replaced the restored one.
                BaseException.__setattr__(error, "__context__", context)

    @property
    def _was_interrupted(self) -> bool:
        return self._call.is_replayed and "cancelled_after" in replay_of(self._call.entry)

    @property
    def _is_retry(self) -> bool:
        return bool((self._retries or self._steps.rules.holds_failures) and self._call.entry)

    @property
    def _try_number(self) -> int:
        return int(self._call.entry.get("tries", 0)) + 1

    @property
    def _is_last_try(self) -> bool:
        return self._try_number - int(self._call.entry.get("tries_refunded", 0)) > (self._retries or 0)

    def _may_release(self) -> bool:
        """A task has to expect a suspension at a step with retries, but not at any other."""
        return bool(self._retries) or self._steps.may_release()

    def _try(self) -> Operation[None]:
        call = self._call
        yield from self._lane.start(call)
        self._key.check_before_save()
        if self._attempt.is_stopping:
            yield from self._steps.suspension.hold_while_stopping(self._lane, call, self._may_release)
        with self._lane.working(call):
            yield from self._steps.writer.flush_before(call)
            self._steps.check_try(is_retry=self._is_retry)
            if self._is_retry and has_outlived_gather(call.task):
                self._steps.writer.warn(
                    f"step {self._name!r} is retried although its gather() has raised; before you compensate, await "
                    "all branches with return_exceptions=True",
                    f"gather {self._name}",
                )
            self._key.check_after_save()
            self._steps.note_effect()
            self._error = None
            try:
                with tracing.step_span(self._attempt.client, self._attempt.job, self._name, call.key.occurrence):
                    yield from self._run_function()
            except Exception as error:
                if self._attempt.is_cancelled and self._steps.rules.holds_failures:
                    # It is not stored, so a workflow must not compensate for it.
                    self._gate.check_verdict()
                if isinstance(self._error, StopIteration) and self._steps.rules.holds_failures:
                    # Python has replaced it with a RuntimeError, as it does for a coroutine.
                    self._error = error
                if error is not self._error or error is self._gate.verdict or self._attempt.is_cancelled:
                    raise
                yield from self._fail(error)
            self._steps.note_try_end()

    def _run_function(self) -> Operation[None]:
        self._started = now()
        self._attempt.note_step_start(self._name, self._call.key.occurrence, self._started)
        try:
            with self._attempt.as_current(), self._steps.emitter.running(self._call.key, self._try_number):
                identity = self._key.source.identity
                result = yield StepCall(self._key.step_context(), identity, self._try_number, self._function)
        except BaseException as error:
            if isinstance(error, Exception):
                self._error = error
            if self._options.discard_failed_chunks and not self._attempt.is_abandoned:
                self._steps.emitter.discard(self._call.key, self._try_number)
            raise
        finally:
            self._duration = now() - self._started
            self._attempt.note_step_end(self._name, self._call.key.occurrence)
        if self._attempt.has_noticed:
            # It may have returned early because it was asked to.
            self._gate.check_verdict()
        fields, feature = self._results.dump(result)
        # A TaskGroup that cancels this branch must not lose the result of a function that has run.
        yield Shielded(self._store_in_order(fields | {"duration": duration(self._duration)}, feature))

    def _fail(self, error: Exception) -> Operation[None]:
        retries = self._retries
        if retries is None:
            yield from self._lane.place(self._call)
            return
        outcome = chosen_outcome(error)
        if isinstance(outcome, SnoozeError):
            self._gate.add_snooze(error)
            self._gate.suspend(f"step {self._name!r} has snoozed the job", {"delay": duration(outcome.delay)})
        is_outage = self._attempt.rules.is_outage(error) if self._options.circuit_breaker else False
        delay = outcome.delay if isinstance(outcome, RetryAfterError) else self._options.retry_delay
        if self._steps.rules.holds_failures:
            yield from self._store_unreceived(error, is_outage, 0 if self._attempt.replays_every_step else delay)
            return
        fields = self._failure(error) | given(outage=is_outage)
        feature = f"step {self._name!r} raised {fields['error']['name']}, and its option `retries`"
        if not retries or not self._attempt.rules.retries(error):
            yield Shielded(self._store_in_order(fields | {"final": True}, feature))
            return
        if delay is not None:
            fields["retry_delay"] = duration(delay)
        if self._is_last_try:
            yield Shielded(self._store_last_try(fields, feature))
        else:
            # With `replay` and no delay, a circuit breaker would ignore it as the error of a step without retries.
            has_replay = fields.get("retry_delay") != duration(0)
            yield Shielded(self._store(fields | {"retry": True}, feature, has_replay=has_replay))

    def _store_unreceived(self, error: Exception, is_outage: bool | None, delay: float | None) -> Operation[None]:
        """Stores a failed try of a workflow's step. A final one has the order 0 until something depends on it."""
        retry = given(outage=is_outage, retry_delay=delay)
        if not self._attempt.rules.retries(error):
            fields = self._failure(error) | given(outage=is_outage) | {"final": True, "order": 0}
        elif self._is_last_try:
            fields = self._failure(error) | retry | {"final": True, "exhausted": True, "order": 0}
        else:
            fields = self._shown(error) | retry | {"retry": True}
        yield Shielded(self._store(fields, None, has_replay="replay" in fields))
        if self._call.state != "failed":
            yield from self._steps.announce_retry(self._attempt, self._name, error, self._duration)

    def _store_last_try(self, fields: Wire, feature: str) -> Operation[None]:
        """While a circuit breaker is open, the server refunds the try, and the step has no outcome after all."""
        yield from self._store_in_order(fields | {"final": True, "exhausted": True}, feature)
        if self._call.state in ("pending", "absent"):
            self._lane.withdraw(self._call)

    def _store_in_order(self, fields: Wire, feature: str | None) -> Operation[None]:
        yield from self._lane.place(self._call)
        yield from self._store(fields | {"order": self._call.order}, feature)

    def _store(self, fields: Wire, feature: str | None, *, has_replay: bool = True) -> Operation[None]:
        return self._gate.guard(self._steps.writer.write([Write(self._call, fields, feature, has_replay)]))

    def _failure(self, error: BaseException, **replay: object) -> Wire:
        described = self._steps.rules.describe_error(self._call, error)
        return self._shown(error) | {"replay": described | {"attempt": self._attempt.retry_count} | replay}

    def _shown(self, error: BaseException) -> Wire:
        return {"error": stored_error(error), "tries": self._try_number, "duration": duration(self._duration)}

    def _note_cancellation(self, cancellation: asyncio.CancelledError) -> None:
        """A replay repeats a cancellation that reacts to an outcome. Any other, such as a timeout, has to be stored."""
        call = self._call
        is_unprompted = self._lane.cause is None and call.state == "absent" and self._gate.is_open
        if is_unprompted:
            self._steps.journal.place(call)
            error = TimeoutError(f"the task cancelled step {self._name!r}")
            fields = self._failure(error, cancelled_after=round(now() - self._attempt.started, 3))
            self._steps.defer(Write(call, fields | {"order": call.order}))
        if is_unprompted or self._was_interrupted:
            self._steps.failures.add(call, cancellation)
            self._lane.react_to(call)
        elif self._steps.writer.is_older_server:
            self._steps.rules.note_failure(call, cancellation)

    def _await_cancellation(self) -> Operation[None]:
        """Lets the task's timeout expire again. If the attempt has no time for that, the stored TimeoutError stands in."""
        self._lane.hold(self._call)
        seconds = replay_of(self._call.entry)["cancelled_after"] + GRACE
        while now() < self._started + seconds:
            if now() >= self._attempt.started + self._attempt.timeout / 2:
                return
            self._gate.check_open()
            yield Sleep(CHECK_INTERVAL)
        release = self._steps.store.supersede([self._call.entry])
        self._gate.suspend(f"step {self._name!r} runs again, because the task no longer cancels it", release)
