"""The steps, sleeps and waits of one attempt, which its threads and coroutines share.

Once one of them has suspended or failed the job, that verdict stands whatever the task does with the exception.
"""

import asyncio
import functools
import hashlib
import inspect
import json
import logging
import re
import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, NoReturn, TypeVar

from .._clock import now
from .._errors import (
    JobSuspended,
    MillpondError,
    SignalTimeoutError,
    TaskInterrupted,
    TerminalError,
    delay_seconds,
    invalid_field,
)
from .._integrations import tracing
from .._operation import Operation, Shielded, Sleep
from .._options import Duration, duration
from .._records import Wire
from .._step_call import StepCall, StepContext, running_step
from .._wire.json import encode
from .._wire.typed import Types, load_as, result_types
from .store import InlineSteps, ServerSteps, StepKey, key_of

if TYPE_CHECKING:
    from .._context import JobContext

T = TypeVar("T")

_NAME = re.compile(r"[^\x00-\x1f\x7f-\x9f\ud800-\udfff]+")
_NAME_BYTES_MAX = 255
_RESULT_BYTES_MAX = 1 << 20
# Branches can be on any thread or loop, so they poll for each other.
_POLL_INTERVAL = 0.005

_logger = logging.getLogger("millpond")


class Steps:
    def __init__(self, context: "JobContext") -> None:
        client, job = context._client, context._job
        self.store: InlineSteps | ServerSteps
        if client.is_inline:
            self.store = client.inline_steps.setdefault(job["id"], InlineSteps(client.connection, job))
            self._scope = self.store.scope
        else:
            self.store = ServerSteps(client.connection, job, lambda: context._is_cancelled)
            self._scope = job.get("step_scope") or job["id"]
        self.verdict: BaseException | None = None
        self.is_stale = False
        self.pending: set[int] = set()
        """The numbers of the sleeps and waits that have not ended."""
        self._context = context
        self._lock = threading.RLock()
        self._stored: dict[StepKey, Wire] | None = None
        self._loading = threading.Lock()
        self._stored_keys: set[StepKey] = set()
        self._counts: Counter[tuple[str, str]] = Counter()
        self._in_flight: dict[StepKey, asyncio.Task[Any] | None] = {}
        self._ended_count = 0
        self._failures: list[BaseException] = []
        self._raised: dict[str, BaseException] = {}
        """What the steps of each name have raised last, which can be a cancellation."""
        self._failed_waits: list[tuple[TerminalError, Wire]] = []
        """Each timeout or type mismatch, with the wait that raised it."""
        self._yields_to_step_failure = False
        self._suspended_branches: set[object] = set()
        self._has_warned = False

    def run(self, name: str, function: Callable[..., object], args: Any, kwargs: Any) -> Operation[Any]:
        types = self._checked(f"step {name!r}:", lambda: result_types(function, self._context._is_typed))
        call = functools.partial(function, *args, **kwargs)
        step = yield from self._once("run", name, lambda step: self._call(step, call, types))
        return self._checked(f"step {name!r}: its stored", lambda: types.load_result(step.get("result")))

    def sleep(self, name: str, length: Duration | datetime) -> Operation[None]:
        yield from self._wait("sleep", name, self._checked(f"sleep {name!r}:", lambda: _length("duration", length)))

    def wait_for_signal(self, name: str, timeout: Duration | None, type: object) -> Operation[Any]:
        fields = {} if timeout is None else self._checked(f"wait {name!r}:", lambda: _length("timeout", timeout))
        load = self._checked(f"wait {name!r}:", lambda: load_as("data", type))
        step = yield from self._wait("wait", name, fields)
        if step["state"] == "timed_out":
            self._fail_wait(step, SignalTimeoutError(f"the signal {name!r} did not arrive in time"))
        try:
            return load(step.get("result"))
        except MillpondError as error:
            self._fail_wait(step, TerminalError(f"signal {name!r}: {error}"))

    def supersede_wait(self, error: BaseException) -> Wire:
        """Has the next run repeat the wait that raised `error`, if one did. Returns fields for the job's failure."""
        for raised, step in self._failed_waits:
            if _contains(error, raised):
                return self.store.supersede(step)
        return {}

    def join(self) -> Operation[None]:
        """Lets the steps in flight finish and be stored, unless the attempt is cancelled."""
        try:
            while self._in_flight and not self._context._is_cancelled:
                yield Sleep(_POLL_INTERVAL)
        finally:
            for task in self._in_flight.copy().values():
                if task and not task.cancelling():
                    # The loop of another thread may have closed meanwhile.
                    with suppress(RuntimeError):
                        task.get_loop().call_soon_threadsafe(task.cancel)

    def raise_verdict(self, error: BaseException | None) -> None:
        """Overrules the task's result or `error`, unless a step raised that before a suspension or its repeat."""
        if self._yields_to_step_failure and any(_contains(error, each) for each in self._failures):
            self.verdict = None
        if self.verdict:
            raise self.verdict

    def fail(self, message: str) -> NoReturn:
        with self._lock:
            if self.verdict:
                self._check_open()
            self.verdict = TerminalError(message)
        _stop_branch(self.verdict)

    def free(self) -> None:
        self._stored, self._failures, self._raised = {}, [], {}
        self._failed_waits.clear()
        self._suspended_branches.clear()

    def _fail_wait(self, step: Wire, error: TerminalError) -> NoReturn:
        self._failed_waits.append((error, step))
        raise error from None

    def _refuse_repeat(self, name: str, cause: BaseException) -> NoReturn:
        """A retry needs the failed call's occurrence and a loop's next item needs its own, but they look the same."""
        reason = f"{type(cause).__name__}: {cause}".removesuffix(": ")
        remedy = "give each item its own name, or retry inside the step"
        error = MillpondError("invalid_state", f"step {name!r} was called again after it raised ({reason}); {remedy}")
        error.__cause__ = cause
        with self._lock:
            self._check_open()
            self.verdict, self._yields_to_step_failure = error, True
        _stop_branch(error)

    @contextmanager
    def _using_store(self) -> Iterator[None]:
        """An error of the store fails the attempt. The task must not take it for a failure of the step's function."""
        try:
            yield
        except Exception as error:
            with self._lock:
                if not self.verdict and not self._context._is_cancelled:
                    self.verdict = error
                self._check_open()
            raise

    def _warn_if_left_behind(self, key: StepKey) -> None:
        is_unwinding = _current_branch() in self._suspended_branches or sys.exception() is self.verdict
        if not (is_unwinding or self._has_warned or key in self._stored_keys):
            self._has_warned = True
            _logger.warning(
                "job %s: step %r did not run, because the job was already suspended; "
                "a branch beside a sleep or wait may await only steps",
                self._context.id,
                key[1],
            )

    def _checked(self, subject: str, convert: Callable[[], T]) -> T:
        try:
            return convert()
        except Exception as error:  # noqa: BLE001 - a model's own validator or serializer can raise anything
            self.fail(f"{subject} {error}")

    def _check_open(self) -> None:
        """Raises no `Exception`, because a loop that retries a step would never end."""
        if isinstance(self.verdict, JobSuspended):
            self._suspended_branches.add(_current_branch())
            _stop_branch(self.verdict)
        if self.verdict:
            _stop_branch(TaskInterrupted(str(self.verdict)))
        if self._context.cancelled:
            _stop_branch(TaskInterrupted(self._context._cause))
        if self._context._has_ended:
            _stop_branch(TaskInterrupted("a step, sleep or wait cannot go on after its task has ended"))

    def _once(self, kind: str, name: str, create: Callable[[Wire], Operation[Wire]]) -> Operation[Wire]:
        """Returns the next step of this kind and name as it is stored, after `create` unless it had ended."""
        if not isinstance(name, str) or not _NAME.fullmatch(name) or len(name.encode()) > _NAME_BYTES_MAX:
            self.fail(str(invalid_field("the name of a step", name, f"printable text of 1 to {_NAME_BYTES_MAX} bytes")))
        if (outer := running_step.get()) and outer.job_id == self._context.id:
            self.fail(f"{name!r} is inside the step {outer.name!r}, which cannot contain a step, sleep or wait")
        with self._lock:
            self._counts[kind, name] += 1
            key = kind, name, self._counts[kind, name]
            if kind == "run" and isinstance(self.verdict, JobSuspended):
                self._warn_if_left_behind(key)
            self._check_open()
            raised = self._raised.get(name) if kind == "run" else None
            self._in_flight[key] = _current_task()
        try:
            with self._using_store():
                step = (yield from self._load()).get(key)
            if not step and raised is not None:
                self._refuse_repeat(name, raised)
            if not step or step["state"] == "pending":
                step = yield from create({"kind": kind, "name": name, "occurrence": key[2]})
            if step["state"] == "pending":
                self.pending.add(step["number"])
        except BaseException as error:
            self._end(key, error)
            raise
        self._end(key, None)
        return step

    def _end(self, key: StepKey, error: BaseException | None) -> None:
        with self._lock:
            self._ended_count += 1
            del self._in_flight[key]
            if error is not None and key[0] == "run":
                self._raised[key[1]] = error
            if isinstance(error, Exception) and error is not self.verdict:
                self._failures.append(error)

    def _load(self) -> Operation[dict[StepKey, Wire]]:
        while self._stored is None:
            if not self._loading.acquire(blocking=False):
                yield Sleep(_POLL_INTERVAL)
                continue
            try:
                steps = yield from self.store.load()
                self._stored = {key_of(step): step for step in steps if not step.get("superseded")}
                self._stored_keys = set(self._stored)
            finally:
                self._loading.release()
        return self._stored

    def _call(self, step: Wire, function: Callable[[], object], types: Types) -> Operation[Wire]:
        name, occurrence, context = step["name"], step["occurrence"], self._context
        if self.verdict or context._is_cancelled:
            self._check_open()
        key = hashlib.sha256(f"{self._scope}/{occurrence}/{name}".encode()).hexdigest()[:32]
        with tracing.step_span(context._client, context._job, name, occurrence):
            started = now()
            try:
                result = yield StepCall(StepContext(context.id, name, occurrence, key), function)
            except Exception:
                # The other steps of a `gather` must start first, even if this one has never awaited.
                yield Sleep(0)
                raise
            step["duration"] = duration(now() - started)
            if inspect.iscoroutine(result):
                result.close()
                self.fail(f"step {name!r} returned a coroutine: use `await job.astep()` for an async function")
            if context._has_noticed:
                # It may have returned early because it was asked to.
                self._check_open()
            text = self._checked(f"step {name!r} ran, but", lambda: encode(types.dump_result(result)))
            if len(text) > _RESULT_BYTES_MAX:
                self.fail(f"step {name!r} ran, but its result has {len(text)} bytes, limit {_RESULT_BYTES_MAX}")
            if text != b"null":
                step["result"] = json.loads(text)
            # A TaskGroup that cancels this branch must not lose the result of a function that has run.
            with self._using_store():
                reply = yield Shielded(self.store.store(step))
            return self._accept(step, reply)

    def _accept(self, step: Wire, reply: Wire) -> Wire:
        if reply["outcome"] == "refused":
            self.fail(reply["error"])
        if reply["outcome"] == "stale":
            self.is_stale = True
            if not self._context._is_cancelled:
                self._context._cancel("the job lost its lease")
            self._check_open()
        stored: Wire = reply["step"]
        return step | stored if reply["outcome"] == "stored" else stored

    def _wait(self, kind: str, name: str, fields: Wire) -> Operation[Wire]:
        def start(step: Wire) -> Operation[Wire]:
            with self._using_store():
                reply = yield from self.store.store(step | fields)
            return self._accept(step, reply)

        step = yield from self._once(kind, name, start)
        if step["state"] != "pending":
            return step
        try:
            while True:
                # A branch whose step has just ended gets an interval to start its next.
                ended_count = self._ended_count
                yield Sleep(_POLL_INTERVAL)
                with self._lock:
                    self._check_open()
                    if not self._in_flight and ended_count == self._ended_count:
                        self.verdict = JobSuspended(f"the job is suspended at the {kind} {name!r}")
                        self._yields_to_step_failure = True
                        self._check_open()
        finally:
            # The task has cancelled this branch, such as the loser of a race.
            if not self.verdict:
                self.pending.discard(step["number"])


def _contains(error: BaseException | None, wanted: BaseException) -> bool:
    members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    return error is wanted or any(_contains(member, wanted) for member in members)


def _length(field: str, value: Duration | datetime) -> Wire:
    if isinstance(value, datetime):
        if value.utcoffset() is None:
            raise invalid_field(field, value, "a datetime with a time zone")
        value = value - datetime.now(UTC)
    return {"duration": duration(delay_seconds(value, field))}


def _current_task() -> asyncio.Task[Any] | None:
    return asyncio.current_task() if asyncio._get_running_loop() else None


def _current_branch() -> object:
    return _current_task() or threading.current_thread()


def _stop_branch(error: BaseException) -> NoReturn:
    """The task may end without awaiting this branch, which asyncio would log as an error."""
    if task := _current_task():
        task.add_done_callback(lambda done: done.cancelled() or done.exception())
    raise error from error.__cause__
