"""Where a job's steps are kept: on the server, or in memory for an inline job, which has no lease to store them with."""

import functools
import threading
from collections.abc import Callable
from copy import deepcopy
from datetime import UTC, datetime
from typing import TypeVar

from .._clock import now
from .._codec import PLAIN, Coder
from .._errors import MillpondError, TerminalError, invalid_field
from .._http.attempt import AttemptRequests
from .._http.connection import REQUEST_TIMEOUT, RETRY_INTERVAL, TRY_TIMEOUT, Connection
from .._operation import Operation, Sleep
from .._options import duration, parse_duration
from .._records import Wire, replay_of
from .._wire.names import new_id
from .memory_calls import MemoryCalls
from .memory_journal import MemoryJournal

T = TypeVar("T")

_GONE = ("job_not_found", "queue_not_found", "environment_not_found")
_DEPTH_MAX = 100
_NEWER_FIELDS = {"order", "replay", "error", "number"}
# With its route, because every server knows the `wait` of other requests.
_WAIT_FIELD = ":step wait"
# Polls pause during a wait, so one that the network drops delays a signal by this and `TRY_TIMEOUT`.
_WAIT = 10.0
# Not an attribute, because a client can be pickled with its inline jobs.
_inline_lock = threading.Lock()


class StaleLease(Exception):
    """The job is no longer active under this lease."""


class OlderServer(Exception):
    """The server stores only results and waits."""


def needing_steps(request: Operation[T]) -> Operation[T]:
    """Explains the response of a server that lacks the route."""
    try:
        return (yield from request)
    except MillpondError as error:
        if not lacks_route(error):
            raise
        message = f"this server has no steps, sleeps or signals; upgrade it ({error})"
        raise MillpondError(error.code, message, status=error.status) from None


class ServerSteps:
    """The requests of one attempt, which are repeated through an outage until it is cancelled."""

    def __init__(self, server: Connection, job: Wire, is_cancelled: Callable[[], bool], coder: Coder) -> None:
        self.scope: str = job.get("step_scope") or job["id"]
        self.retry_limit = 0
        """The job's new limit, once a step has renewed it."""
        self._server = server
        self._coder = coder
        self._workflow = job.get("workflow")
        self._fence = {name: job.get(name) for name in ("id", "lease_generation")}
        self._queue_path = f"/jobQueues/{job['queue']}"
        self._path = f"{self._queue_path}/jobs/{job['id']}"
        self._attempt_number = job["retry_count"] + 1
        self._requests = AttemptRequests(server, job, is_cancelled)

    @property
    def can_wait(self) -> bool:
        return self._server.newer_fields.may_send(_WAIT_FIELD)

    def load(self) -> Operation[Wire]:
        """Returns the fields of all pages as one, with the job's `workflow` and without unrefused signals."""
        pages = yield from self._persist(self._pages)
        listed = (step for page in pages for step in page["steps"] if step["kind"] != "signal" or step.get("refused"))
        steps = list(map(self._coder.decode_step, listed))
        listing = self._coder.decode_fields(pages[0], "input", "source_input")
        generations = [each for page in pages for each in page.get("key_generations", ())]
        return listing | {"steps": steps, "workflow": self._workflow, "key_generations": generations}

    def write(self, items: list[Wire]) -> Operation[list[Wire]]:
        """Returns the `outcome` of each item, with its `step`. A refusal raises `TerminalError`."""
        body = {"steps": [self._coder.encode_fields(item, "result", "replay") | self._fence for item in items]}
        post = functools.partial(self._server.request, "POST", f"{self._queue_path}:step", retry=False)
        try:
            reply = yield from self._persist(lambda: self._server.newer_fields.send(body, post))
        except MillpondError as error:
            if error.code in _GONE:
                raise StaleLease from None
            if error.code == "unknown_field" and any("workflow" in item for item in items):
                raise MillpondError(error.code, "a workflow needs a newer Millpond server; upgrade it") from None
            if error.code == "unknown_field" and any(item.keys() & _NEWER_FIELDS for item in items):
                raise OlderServer from None
            if error.status not in (400, 404, 405, 413):
                raise
            raise TerminalError(f"step {items[-1]['name']!r} cannot be stored: {error}") from None
        for result in reply["results"]:
            self.retry_limit = result.get("retry_limit", self.retry_limit)
        return list(map(self._decoded, reply["results"]))

    def wait(self, reads: list[Wire]) -> Operation[None]:
        """Returns at the latest when one of these steps or the lease has ended, or the job has another wait."""
        body = {"steps": [read | self._fence for read in reads], "wait": duration(_WAIT)}
        path = f"{self._queue_path}:step"
        deadline = now() + TRY_TIMEOUT
        try:
            reply = yield from self._server.request("POST", path, body, deadline=deadline, wait=_WAIT, retry=False)
            is_refused = reply.get("wait_declined", False)
        except MillpondError as error:
            if error.code != "unknown_field":
                raise
            is_refused = True
        if is_refused:
            self._server.newer_fields.note_refusal(_WAIT_FIELD)

    def call(self, body: Wire, post: Callable[[str, Wire], Operation[Wire]]) -> Operation[Wire]:
        """Stores a page of a call through `post`, which adds its jobs. Returns the `outcome`, with the `step`."""
        fenced = self._coder.encode_fields(body, "replay") | {"lease_generation": self._fence["lease_generation"]}
        try:
            return self._decoded((yield from self._requests.persist(lambda: post(f"{self._path}:call", fenced))))
        except MillpondError as error:
            if error.code in ("job_not_found", "environment_not_found"):
                raise StaleLease from None
            if lacks_route(error):
                raise TerminalError(f"call {body['name']!r} needs a newer Millpond server; upgrade it") from None
            raise

    def children(self, number: int, query: Wire) -> Operation[Wire]:
        """Returns a page of a call's outcomes."""
        path = f"{self._path}/steps/{number}/children"
        page: Wire = yield from self._requests.persist(lambda: self._server.request("GET", path, query=query))
        return page | {"children": [self._coder.decode_fields(child, "output") for child in page["children"]]}

    def refund_time(self) -> Operation[datetime | None]:
        """Returns when the job last failed under its current `retry_count`, which a circuit breaker's refund keeps."""
        try:
            job = yield from self._requests.persist(lambda: self._server.request("GET", self._path, retry=False))
        except MillpondError:
            return None
        own = (self._attempt_number, "failed")
        ends = [each["end_time"] for each in job.get("attempts", []) if (each["number"], each["outcome"]) == own]
        return max(map(datetime.fromisoformat, ends), default=None)

    def wake(self, linger: float, *, is_settled: bool) -> Operation[None]:
        """Stores how long later runs wait for their branches, and makes the job ready if it is suspended."""
        deadline = now() + REQUEST_TIMEOUT
        # The supervisor may still be sending the release, which would suspend the job after this request.
        while (
            is_settled
            and now() < deadline
            and (yield from self._server.request("GET", self._path))["state"] == "active"
        ):
            yield Sleep(RETRY_INTERVAL)
        yield from self._server.request("POST", f"{self._path}:wake", {"linger": duration(linger)}, idempotent=True)

    def supersede(self, steps: list[Wire]) -> Wire:
        """Returns the fields with which the job's settlement has later runs repeat these steps."""
        if any(step.keys() & {"order", "tries"} for step in steps):
            return {"failed_steps": [step["number"] for step in steps]}
        # The server can be an older one.
        return {"failed_step": steps[0]["number"]} if steps else {}

    def forget(self) -> None:
        """Frees what the client has kept for the job's next run."""
        self._server.known_steps.forget(self._path)

    def _pages(self) -> Operation[list[Wire]]:
        return self._server.known_steps.pages(self._path, self._list)

    def _list(self, first_query: Wire) -> Operation[list[Wire]]:
        return self._server.whole_pages(f"{self._path}/steps", first_query)

    def _decoded(self, result: Wire) -> Wire:
        if step := _accepted(result).get("step"):
            result["step"] = self._coder.decode_step(step)
        return result

    def _persist(self, request: Callable[[], Operation[T]]) -> Operation[T]:
        return self._requests.persist(lambda: needing_steps(request()))


class InlineSteps:
    """The steps of one inline job, across its attempts. Only its signals are on the server, and no time passes."""

    _coder = PLAIN

    def __init__(self, server: Connection, job: Wire, coder: Coder = PLAIN) -> None:
        self.scope: str = job["id"]
        self.retry_limit: int = job["retry_limit"]
        self.suspended_attempt: int | None = None
        """The job's `retry_count`, while it waits for a signal or a call."""
        self._server = server
        self._path = f"/jobQueues/{job['queue']}/jobs/{job['id']}/steps"
        self._coder = coder
        self._journal = MemoryJournal(_utc_now)
        self._allowance = self.retry_limit
        self._linger = 0.0
        self._attempt: int = job["retry_count"]
        self._passed_on: set[int] = set()
        self._new_results: list[int] = []
        self._lengths: dict[int, float] = {}
        self._caller = {"queue": job["queue"], "id": job["id"], "depth": (job.get("caller") or {}).get("depth", 0) + 1}

    @property
    def calls(self) -> MemoryCalls:
        return self._journal.calls

    @property
    def input(self) -> object:
        return deepcopy(self._journal.input)

    @property
    def entries(self) -> list[Wire]:
        return list(self._journal.steps.values())

    def check_depth(self, name: str) -> None:
        if self._caller["depth"] > _DEPTH_MAX:
            raise TerminalError(f"call {name!r} exceeds the depth limit of {_DEPTH_MAX}")

    def call(self, body: Wire) -> Wire:
        timeless = {name: value for name, value in body.items() if name != "timeout" or not parse_duration(value)}
        with _inline_lock:
            return deepcopy(_accepted(self._journal.call(timeless)))

    def children(self, number: int, query: Wire) -> Operation[Wire]:
        yield from ()
        return deepcopy(self.calls.page(number, query.get("state")))

    def caller_of(self, step: Wire) -> Wire:
        """Returns the `caller` of a call's children."""
        return self._caller | {"name": step["name"]}

    def unfinished_children(self) -> list[tuple[Wire, Wire]]:
        return self._journal.unfinished_children()

    def end_child(self, step: Wire, child: Wire, state: str, output: object) -> None:
        with _inline_lock:
            self._journal.end_child(step, child["index"], state, output)

    def end(self, *, has_completed: bool) -> None:
        self.suspended_attempt = None
        if not has_completed:
            self._journal.cancel_calls()

    def set_suspended(self, attempt: int | None) -> None:
        self.suspended_attempt = attempt

    def begin(self, attempt: int) -> None:
        self._attempt = attempt
        self._new_results = []

    def load(self) -> Operation[Wire]:
        yield from self._read_signals()
        journal = self._journal
        steps = deepcopy([*journal.steps.values(), *(each for each in journal.pending_signals if "refused" in each)])
        return {"steps": steps, "input": journal.input, "linger": duration(self._linger), "workflow": journal.workflow}

    def listed(self) -> Operation[list[Wire]]:
        yield from self._read_signals()
        signals = enumerate(self._journal.pending_signals, max(self._journal.steps, default=-1) + 1)
        return deepcopy([*self._journal.steps.values(), *(signal | {"number": number} for number, signal in signals)])

    def write(self, items: list[Wire]) -> Operation[list[Wire]]:
        if any(item["kind"] == "wait" for item in items):
            yield from self._read_signals()
        with _inline_lock:
            return [deepcopy(self._write(deepcopy(item))) for item in items]

    def refund_time(self) -> Operation[datetime | None]:
        yield from ()
        return None

    def wake(self, linger: float, *, is_settled: bool) -> Operation[None]:
        if is_settled:
            raise MillpondError("invalid_state", "only a signal resumes an inline job")
        self._linger = linger
        yield from ()

    def supersede(self, steps: list[Wire]) -> Wire:
        numbers = [step["number"] for step in steps]
        self._journal.supersede(numbers)
        self._passed_on.update(numbers)
        return {}

    def resumes_at_once(self, numbers: list[int]) -> bool:
        """Takes the waits of a suspension. In a race of only sleeps, the shortest ends."""
        steps = [self._journal.steps[number] for number in numbers]
        if all(step["kind"] == "sleep" for step in steps):
            self._journal.expire(min(steps, key=lambda step: self._lengths[step["number"]]))
        return any(step["state"] != "pending" for step in steps)

    def check_retry(self, names: list[str]) -> None:
        for name in names:
            if not self._journal.failures_named([name]):
                raise invalid_field("steps", name, "the name of a step, call or wait that has failed or timed out")

    def retry(self, *, discard_steps: bool, names: list[str]) -> None:
        self._journal.reopen_named(names)
        self._journal.reopen_timeouts()
        if discard_steps:
            self._journal.discard()
            self._passed_on.clear()
            self.scope = new_id()

    def roll_back(self) -> None:
        """Forgets the results of the current attempt, whose writes to the application's database were undone."""
        numbers = self._new_results
        if self._journal.workflow and numbers:
            # A workflow could not run them again before it has repeated the later steps.
            numbers = [number for number in self._journal.steps if number >= min(numbers)]
        self._journal.forget(numbers)

    def _write(self, item: Wire) -> Wire:
        item.pop("retry_delay", None)
        length = parse_duration(item.get("duration", "0s"))
        if item["kind"] != "run" and length:
            del item["duration"]
            # A sleep that ended at once would win every race.
            if item["kind"] == "sleep" and not replay_of(item).get("race"):
                item["duration"] = "0s"
        reply = _accepted(self._journal.write(item))
        if self._journal.workflow and reply["outcome"] == "stored" and "number" not in item:
            self.retry_limit = self._attempt + self._allowance
        if item["kind"] == "sleep" and length:
            self._lengths[reply["step"]["number"]] = length
        if item["kind"] == "run" and reply["step"]["state"] == "completed":
            self._new_results.append(reply["step"]["number"])
            if reply["step"]["number"] in self._passed_on and self._allowance:
                self._passed_on.remove(reply["step"]["number"])
                self.retry_limit = self._attempt + self._allowance
        return reply

    def _read_signals(self) -> Operation[None]:
        signals = yield from needing_steps(self._server.pages(self._path, "steps"))
        signals = list(map(self._coder.decode_step, signals))
        with _inline_lock:
            self._journal.add_signals(signals)


def lacks_route(error: MillpondError) -> bool:
    return error.status in (404, 405) and error.code not in (*_GONE, "unexpected_response")


def _utc_now() -> datetime:
    return datetime.now(UTC)


def _accepted(result: Wire) -> Wire:
    if result["outcome"] == "stale":
        raise StaleLease
    if result["outcome"] == "refused":
        raise TerminalError(result["error"])
    return result
