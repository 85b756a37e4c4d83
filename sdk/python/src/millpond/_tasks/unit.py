"""Runs one task without a server, for a unit test."""

import re
from collections.abc import Callable, Mapping
from copy import deepcopy
from datetime import UTC, datetime
from typing import Any, TypeVar, cast

from .._app import Millpond
from .._client import Client
from .._errors import MillpondError, SnoozeError
from .._http.connection import Connection
from .._middleware import OutgoingJob, outgoing_job
from .._operation import Operation, arun, run
from .._options import parse_duration
from .._records import Wire
from .._send import PreparedJob, with_id
from .._steps.call import replay_of
from .._steps.store import InlineSteps
from .._wire.json import copy_json
from .._wire.names import new_id
from .execution import Execution
from .inline import RunHere

R = TypeVar("R")

_SEND = re.compile(r"/(?:jobQueues|queues|topics)/([^/]+):send|/jobs:(?:flow|publish)|/jobBatches(?:/[^/]+:add)?")


class TestJob:
    """Runs one attempt of a job here. Meanwhile, every `Millpond` of the process records its sends and reaches no server.

    `steps` replaces steps by name, each with a result or a function. Sleeps return at once. The first wait for each of
    the `signals` gets its data, and other waits time out. With `in_batch`, the job is a member that can add jobs.
    No middleware or listener runs.
    """

    __test__ = False

    def __init__(
        self,
        app: Millpond,
        *,
        steps: Mapping[str, object] | None = None,
        signals: Mapping[str, object] | None = None,
        retry_count: int = 0,
        in_batch: bool = False,
    ) -> None:
        self.sent: list[OutgoingJob] = []
        """The jobs and messages that the task has sent, in order."""
        self._registry = app._registry
        self._stubs = {name: _as_function(stub) for name, stub in (steps or {}).items()}
        self._signals = signals or {}
        self._fields: Wire = {"retry_count": retry_count} | ({"batch_id": new_id()} if in_batch else {})

    def run(self, job: PreparedJob[R]) -> R:
        """Returns the task's result, or raises its exception."""
        return cast(R, run(self._run(job)))

    async def arun(self, job: PreparedJob[R]) -> R:
        return cast(R, await arun(self._run(job)))

    def _run(self, prepared: PreparedJob[Any]) -> Operation[object]:
        previous = Client.test_server
        if previous and previous.is_recorder:
            raise MillpondError("invalid_state", "another TestJob is running in this process")
        time = datetime.now(UTC).isoformat()
        job: Wire = {"state": "active", "priority": 0, "expire_in": "900s"}
        job |= self._registry.client.queue_defaults | with_id(prepared) | self._fields | {"queue": prepared.queue}
        job |= dict.fromkeys(("create_time", "start_at", "start_time"), time)
        recorder = _Recorder(self.sent)
        steps = _TestSteps(recorder, job)
        for name, data in self._signals.items():
            steps.send_signal(name, prepared._types.dump_signal(name, data) if prepared._types else data, time)
        Client.test_server = recorder
        try:
            return (yield from self._attempt(job, steps))
        finally:
            Client.test_server = previous

    def _attempt(self, job: Wire, steps: "_TestSteps") -> Operation[object]:
        while True:
            execution = Execution(self._registry, deepcopy(job), lambda *_: None)
            execution.context._isolate(steps, self._stubs)
            yield RunHere(execution)
            if execution.error is not None:
                raise execution.error
            verb, fields, hold_queue = execution.settlement
            if verb == "complete":
                return execution._result
            if "wait_for" in fields:
                steps.end_one(fields["wait_for"])
            elif "delay" in fields:
                raise SnoozeError(parse_duration(fields["delay"]), hold_queue=hold_queue)
            job["has_run_under_lease"] = True


def _as_function(stub: object) -> Callable[..., object]:
    return stub if callable(stub) else lambda *_, **__: stub


class _Recorder(Connection):
    is_recorder = True

    def __init__(self, sent: list[OutgoingJob]) -> None:
        super().__init__("unix:/dev/null")
        self._sent = sent

    def request(self, method: str, path: str, body: Any = None, **_: object) -> Operation[Any]:
        yield from ()
        if method != "POST" or not (route := _SEND.fullmatch(path)):
            message = f"a TestJob has no server for {method} {path}: stub the step that calls it, or use a TestServer"
            raise MillpondError("invalid_state", message)
        if "events" in body:
            self._sent += [
                OutgoingJob(route[1], each.get("data", each.get("data_base64")), {}) for each in body["events"]
            ]
            return {"message_ids": [new_id()]}
        queue = route[1] or body.get("event")
        members = body.get("jobs", [])
        for job in [*members, *(body[name] for name in ("job", "final_job") if name in body)]:
            self._sent.append(outgoing_job(job.get("queue", queue), job))
        results = [{"queue": job.get("queue", queue), "id": job.get("id"), "created": True} for job in members]
        return {"results": results, "batch": {"id": new_id()}}


class _TestSteps(InlineSteps):
    def send_signal(self, name: str, data: object, time: str) -> None:
        signal = {"kind": "signal", "name": name, "occurrence": 1, "state": "pending", "start_time": time}
        number = len(self._journal.pending_signals)
        self._journal.add_signals([signal | {"number": number, "result": copy_json("signals", data)}])

    def end_one(self, numbers: list[int]) -> None:
        """Decides a race without a signal: its shortest sleep ends, or else its first wait times out."""
        sleeps = [number for number in numbers if self._journal.steps[number]["kind"] == "sleep"]
        if not self.resumes_at_once(sleeps or numbers):
            self._journal.expire(self._journal.steps[numbers[0]])

    def _write(self, item: Wire) -> Wire:
        if item["kind"] == "wait" and not replay_of(item).get("race"):
            item["duration"] = "0s"
        return super()._write(item)

    def _read_signals(self) -> Operation[None]:
        yield from ()
