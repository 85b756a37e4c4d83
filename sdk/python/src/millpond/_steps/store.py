"""Where a job's steps are kept: on the server, or in memory for an inline job, which has no lease to store them with."""

from collections.abc import Callable
from copy import deepcopy
from datetime import UTC, datetime, timedelta
from typing import TypeAlias, TypeVar

from .._errors import MillpondError
from .._http.attempt import AttemptRequests
from .._http.connection import Connection
from .._operation import Operation
from .._options import parse_duration
from .._records import Wire
from .._wire.names import new_id

T = TypeVar("T")
StepKey: TypeAlias = tuple[str, str, int]

_STEPS_MAX = 1000
_GONE = ("job_not_found", "queue_not_found", "environment_not_found")


def key_of(step: Wire) -> StepKey:
    return step["kind"], step["name"], step["occurrence"]


def needing_steps(request: Operation[T]) -> Operation[T]:
    """Explains the response of a server that lacks the route."""
    try:
        return (yield from request)
    except MillpondError as error:
        if error.status not in (404, 405) or error.code in (*_GONE, "unexpected_response"):
            raise
        message = f"this server has no steps, sleeps or signals; upgrade it ({error})"
        raise MillpondError(error.code, message, status=error.status) from None


class ServerSteps:
    """The requests of one attempt, which are repeated through an outage until it is cancelled."""

    def __init__(self, server: Connection, job: Wire, is_cancelled: Callable[[], bool]) -> None:
        self._server = server
        self._job = job
        self._path = f"/jobQueues/{job['queue']}"
        self._requests = AttemptRequests(server, job, is_cancelled)

    def load(self) -> Operation[list[Wire]]:
        if not self._job.get("step_count") and not self._job.get("has_run_under_lease"):
            return []
        return (
            yield from self._persist(lambda: self._server.pages(f"{self._path}/jobs/{self._job['id']}/steps", "steps"))
        )

    def store(self, step: Wire) -> Operation[Wire]:
        """Returns the `outcome`, with its `step` or `error`."""
        body = {"steps": [step | {name: self._job[name] for name in ("id", "lease_generation")}]}
        try:
            reply = yield from self._persist(
                lambda: self._server.request("POST", f"{self._path}:step", body, retry=False)
            )
        except MillpondError as error:
            if error.code in _GONE:
                return {"outcome": "stale"}
            if error.status not in (400, 404, 405, 413):
                raise
            return {"outcome": "refused", "error": f"step {step['name']!r} cannot be stored: {error}"}
        return dict(reply["results"][0])

    def supersede(self, wait: Wire) -> Wire:
        """Returns the fields with which the job's failure supersedes the wait."""
        return {"failed_step": wait["number"]}

    def _persist(self, request: Callable[[], Operation[T]]) -> Operation[T]:
        return self._requests.persist(lambda: needing_steps(request()))


class InlineSteps:
    """The steps of one inline job, across its attempts. Only its signals are on the server."""

    def __init__(self, server: Connection, job: Wire) -> None:
        self.scope: str = job["id"]
        self.suspended_attempt: int | None = None
        """The job's `retry_count`, while it waits for a signal."""
        self._server = server
        self._path = f"/jobQueues/{job['queue']}/jobs/{job['id']}/steps"
        self._steps: dict[StepKey, Wire] = {}
        self._taken: set[StepKey] = set()
        self._loaded: set[StepKey] = set()

    def load(self) -> Operation[list[Wire]]:
        self._loaded = set(self._steps)
        return self.listed()

    def listed(self) -> Operation[list[Wire]]:
        steps = [*self._steps.values(), *(yield from self._pending_signals())]
        return [deepcopy(step) | {"number": number} for number, step in enumerate(steps)]

    def store(self, step: Wire) -> Operation[Wire]:
        if key_of(step) not in self._steps and len(self._steps) >= _STEPS_MAX:
            return {"outcome": "refused", "error": f"step {step['name']!r} exceeds the limit of {_STEPS_MAX} steps"}
        end, length = datetime.now(UTC), parse_duration(step.get("duration", "inf"))
        start = end - timedelta(seconds=length if step["kind"] == "run" else 0)
        step = step | {"number": len(self._steps), "state": "completed", "start_time": start.isoformat()}
        if step["kind"] == "wait":
            if signals := [each for each in (yield from self._pending_signals()) if each["name"] == step["name"]]:
                self._taken.add(key_of(signals[0]))
                step["result"] = signals[0].get("result")
            else:
                step["state"] = "pending" if length else "timed_out"
        if step["state"] != "pending":
            step["end_time"] = end.isoformat()
        self._steps[key_of(step)] = deepcopy(step)
        return {"outcome": "stored", "step": step}

    def supersede(self, wait: Wire) -> Wire:
        """Keeps the wait in the list, under a key that no call finds. The server needs no fields for that."""
        old, unused = key_of(wait), ("wait", new_id(), 0)
        self._steps[old]["superseded"] = True
        self._steps = {unused if key == old else key: step for key, step in self._steps.items()}
        return {}

    def discard(self) -> None:
        self._steps, self.scope = {}, new_id()

    def roll_back(self) -> None:
        """Forgets the results of the current attempt, whose writes to the application's database were undone."""
        self._steps = {key: step for key, step in self._steps.items() if key in self._loaded or step["kind"] != "run"}

    def _pending_signals(self) -> Operation[list[Wire]]:
        signals = yield from needing_steps(self._server.pages(self._path, "steps"))
        return [each for each in signals if key_of(each) not in self._taken]
