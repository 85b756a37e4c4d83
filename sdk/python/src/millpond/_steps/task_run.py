"""One run of a task: what `JobContext` and the worker share besides the attempt's state.

Most tasks have no steps, so a task's runner is created only from stored steps, or by the first step, sleep, wait or call.
"""

import asyncio
import sys
import threading
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any, TypeAlias

from .._attempt.completion import Completion
from .._attempt.state import AttemptState
from .._client import EventName
from .._errors import CodecError, MillpondError, TerminalError
from .._operation import Operation, arun, run
from .._records import Wire
from .._stores.read_only import ReadOnlySteps
from .._stores.steps import InlineSteps, ServerSteps
from .arguments import ParsedArguments
from .emitter import Emitter
from .inferred.rules import InferredRules
from .lanes import Lane
from .logbook import Logbook
from .runner import AnnounceRetry, Steps
from .strict.rules import StrictRules

Postpone: TypeAlias = Callable[[AttemptState, str], Operation[Wire | None]]
"""Leaves a job to another worker, given the reason. Returns the fields of its release, or None after too long a wait."""

_creating_steps = threading.Lock()


def _ignore_retry(*_: object) -> Operation[None]:
    yield from ()


class TaskRun:
    steps: Steps | None = None
    completion: Completion | None = None
    refusal: TerminalError | CodecError | None = None
    """Why this worker cannot use the job's input."""
    saves_input_first = False
    """Whether the failure task needs the parsed arguments, even if the job ends before it has stored a step."""
    on_stored: Callable[[EventName], None] | None = None
    """A listener for the event of this attempt alone."""
    _postpone: Postpone | None = None
    _postponement: Wire | None = None
    _keeps_input = True
    _unsaved_input: Wire | None = None
    _source_input: object = None
    _unstarted_calls = 0
    _local_steps: InlineSteps | None = None
    _stubs: Mapping[str, Callable[..., object]] = {}

    def __init__(self, attempt: AttemptState) -> None:
        self.attempt = attempt
        self._announce_retry: AnnounceRetry = _ignore_retry
        self.emitter = Emitter(attempt)
        self.logbook = Logbook(attempt.report)

    @property
    def retry_limit(self) -> int:
        """It rises when a step that failed an attempt succeeds."""
        return max(int(self.attempt.job["retry_limit"]), self.steps.store.retry_limit if self.steps else 0)

    @property
    def version(self) -> int:
        stored = self.steps.journal.workflow if self.steps else self.attempt.job.get("workflow")
        return int((stored or self.attempt.rules.workflow or {}).get("version", 1))

    def may_retry_after(self, error: BaseException) -> bool:
        is_final = self.steps is not None and self.steps.failures.is_final(error)
        return self.retry_limit > 0 and self.attempt.rules.retries(error) and not is_final

    def listen(self, on_stored: Callable[[EventName], None] | None) -> None:
        self.on_stored = on_stored

    def postpone_with(self, postpone: Postpone) -> None:
        self._postpone = postpone

    def announce_retries_with(self, announce: AnnounceRetry) -> None:
        self._announce_retry = announce

    def isolate(self, steps: InlineSteps, stubs: Mapping[str, Callable[..., object]]) -> None:
        """For a unit test, keeps the steps in memory and replaces their functions by name."""
        self._local_steps = steps
        self._stubs = stubs

    def arguments(self, task: str, args: list[Any], kwargs: dict[str, Any]) -> tuple[list[Any], dict[str, Any]]:
        """Returns the task's parsed arguments. Invalid ones fail the job for good, unless it is postponed."""
        rules = self.attempt.rules
        types = rules.types
        stored = self.steps and self.steps.stored_input
        has_failure_task = bool(self.attempt.job.get("on_failure"))
        parsed = ParsedArguments(types, stored, self._source_input, has_failure_task=has_failure_task)
        try:
            if rules.has_exact_signature:
                rules.check_call(task, args, kwargs)
        except TypeError as error:
            raise self.refuse_input(TerminalError(str(error))) from None
        try:
            arguments = types.arguments(task, args, kwargs, parsed.load if self._keeps_input else types.load)
        except MillpondError as error:
            raise self.refuse_input(TerminalError(str(error))) from None
        self._unsaved_input = parsed.unsaved
        self.saves_input_first = parsed.is_needed_by_failure_task
        return arguments

    def save_input(self) -> Operation[None]:
        if self.saves_input_first:
            yield from self.use_steps().save_input()

    def note_changed_payload(self) -> None:
        """Keeps the arguments from being stored, because middleware may have decrypted them."""
        self._keeps_input = False

    def refuse_input(self, refusal: TerminalError | CodecError) -> Exception:
        self.refusal = refusal
        return refusal

    def postpone_refused_input(self) -> Operation[Wire | None]:
        """Returns the fields of the job's release, if it waits for another worker. The worker decides once."""
        if self.refusal and (postpone := self._postpone):
            self._postpone = None
            self._postponement = yield from postpone(self.attempt, str(self.refusal))
        return self._postponement

    def note_completion(self, completion: Completion) -> None:
        self.completion = completion

    def note_settlement(self, verb: str) -> None:
        is_last_run = verb in ("complete", "terminal") or (
            verb == "fail" and self.attempt.retry_count >= self.retry_limit
        )
        if is_last_run and self.steps and isinstance(self.steps.store, ServerSteps):
            self.steps.store.forget()

    def load_steps(self) -> Operation[None]:
        attempt = self.attempt
        if attempt.rules.is_batch:
            return
        has_steps = any(map(attempt.job.get, ("step_count", "has_input", "has_run_under_lease", "repaired")))
        source = attempt.job.get("source") or {}
        needs_source = attempt.rules.is_typed and "reason" in source
        if attempt.client.is_inline:
            has_steps = attempt.id in attempt.client.inline_steps
            if needs_source and (failed := attempt.client.inline_steps.get(source["id"])):
                self._source_input = failed.input
        if not has_steps and not (needs_source and source.get("has_input")):
            if attempt.rules.is_workflow:
                self.use_steps().gate.check_verdict()
            return
        store = self._open_store()
        listing = yield from store.load()
        if attempt.rules.is_workflow and listing["steps"] and not listing["workflow"]:
            listing["workflow"] = yield from self._stored_workflow()
        self._source_input = listing.get("source_input", self._source_input)
        self.steps = self._create_steps(store, listing)
        self.steps.gate.check_verdict()
        if attempt.job.get("resumed"):
            journal = self.steps.journal
            needs_log = not journal.was_suspended or journal.may_have_unsaved_failure
            self.logbook.resume(journal, (yield from self._logged_lines()) if needs_log else [])

    def use_steps(self) -> Steps:
        self.refuse_in_batch_handler("steps, sleeps, signals or calls")
        with _creating_steps:
            self.steps = self.steps or self._create_steps(self._open_store(), {})
            if self._unsaved_input:
                self.steps.keep_input(self._unsaved_input)
                self._unsaved_input = None
        return self.steps

    def blocking(self, method: str) -> tuple[Steps, Lane]:
        steps = self.use_steps()
        coroutine = self.attempt.coroutine
        if coroutine and coroutine.get_loop() is asyncio._get_running_loop():
            steps.gate.fail(f"{method}() would block the event loop: use `await job.a{method}()`")
        return steps, steps.lane(is_async=False)

    def awaited(self) -> tuple[Steps, Lane]:
        steps = self.use_steps()
        return steps, steps.lane(is_async=True)

    def count_unstarted_calls(self, change: int) -> None:
        self._unstarted_calls += change

    async def cancellable(self, awaitable: Awaitable[object]) -> object:
        """Awaits the task's coroutine, on any loop, so that cancelling the attempt cancels it."""
        attempt = self.attempt
        attempt.set_coroutine(asyncio.current_task())
        try:
            try:
                result = await awaitable
            finally:
                if self.steps:
                    await self.steps.await_slow_branches(sys.exception())
            if self._unstarted_calls:
                # The task can have returned right after `create_task(job.acall(…))`.
                await asyncio.sleep(0)
            return result
        finally:
            was_cancelled = attempt.is_cancelled or (self.steps and self.steps.has_cancelled_task)
            if was_cancelled and attempt.coroutine:
                # Since Python 3.13, a TaskGroup that raises an error leaves the cancellation pending for the next await.
                attempt.coroutine.uncancel()
            attempt.set_coroutine(None)
            self.note_end()
            if self.steps:
                await arun(self.steps.join())

    def note_begin(self) -> None:
        """Precedes the call of the task's function, inside all of its middleware."""
        if self.steps:
            self.steps.rules.note_begin()

    def note_end(self) -> None:
        if self.steps and not self.attempt.has_ended:
            if not self.refusal:
                self.steps.check_end(sys.exception())
            self.steps.note_end(sys.exception())
            if self.steps.gate.is_open:
                self.logbook.end()
        self.attempt.end()

    def end_steps(self) -> None:
        """Waits for the steps in flight, and raises their verdict. It belongs in a `finally` around the task."""
        self.note_end()
        if self.steps:
            run(self.steps.join())
            self.raise_verdict()

    def raise_verdict(self) -> None:
        if self.steps and not self.attempt.has_timed_out:
            self.steps.raise_verdict(sys.exception())

    def _create_steps(self, store: InlineSteps | ServerSteps, listing: Wire) -> Steps:
        """Chooses the rules, which nothing else may import."""
        rules = StrictRules if self.attempt.rules.is_workflow else InferredRules
        return Steps(self.attempt, store, listing, rules, self.emitter, self.logbook, self._stubs, self._announce_retry)

    def _open_store(self) -> InlineSteps | ServerSteps:
        attempt = self.attempt
        client = attempt.client
        if self._local_steps:
            return self._local_steps
        if attempt.is_check:
            return ReadOnlySteps(client.connection, attempt.job, client.coder)
        if not client.is_inline:
            return ServerSteps(client.connection, attempt.job, lambda: attempt.is_cancelled, client.coder)
        store = client.inline_steps.setdefault(attempt.id, InlineSteps(client.connection, attempt.job, client.coder))
        store.begin(attempt.retry_count)
        return store

    def _stored_workflow(self) -> Operation[Wire | None]:
        """An earlier run under the same lease can have stored the first step after the fetch."""
        attempt = self.attempt
        if not attempt.job.get("has_run_under_lease"):
            return None
        path = f"/jobQueues/{attempt.queue}/jobs/{attempt.id}"
        job: Wire = yield from attempt.persist(lambda: attempt.client.connection.request("GET", path, retry=False))
        return job.get("workflow")

    def _logged_lines(self) -> Operation[list[Wire]]:
        attempt = self.attempt
        # A repeated line is not worth an attempt.
        with suppress(MillpondError):
            path = f"/jobQueues/{attempt.queue}/jobs/{attempt.id}"
            job = yield from attempt.client.connection.request("GET", path, retry=False)
            return [line for line in job.get("logs", []) if line["attempt"] == attempt.retry_count + 1]
        return []

    def refuse_in_batch_handler(self, feature: str) -> None:
        if self.attempt.rules.is_batch:
            raise TerminalError(f"a batch handler cannot use {feature}: use a task without batch_size")
