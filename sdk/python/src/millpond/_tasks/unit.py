"""Runs one task without a server, for a unit test."""

import re
from collections.abc import Callable, Mapping
from copy import deepcopy
from datetime import UTC, datetime
from typing import Any, Protocol, TypeVar, cast

from .._client import Client
from .._errors import CallTimeoutError, MillpondError, SnoozeError
from .._http.connection import Connection
from .._middleware import OutgoingJob, outgoing_job
from .._operation import Operation, arun, run
from .._options import given, parse_duration
from .._records import JobFailure, Wire, replay_of, task_name
from .._send import PreparedJob, with_id
from .._stores.memory_stream import MemoryStream
from .._stores.steps import InlineSteps
from .._wire.json import copy_json
from .._wire.names import new_id
from .execution import Execution
from .inline import RunHere
from .registry import Registry, Runner
from .unit_calls import child_stub

R = TypeVar("R")

_SEND = re.compile(r"/(?:jobQueues|queues|topics)/([^/]+):send|/jobs:(?:flow|publish)|/jobBatches(?:/[^/]+:add)?")


class _Application(Protocol):
    """A `Millpond`, whose module imports this folder."""

    _registry: Registry


class TestJob:
    """Runs one attempt of a job here. Meanwhile, every `Millpond` of the process records its sends and reaches no server.

    `steps` replaces steps by name, each with a result or a function. Sleeps return at once. The first wait for each of
    the `signals` gets its data, and other waits time out. With `in_batch`, the job is a member that can add jobs.
    Called tasks run here too, unless `steps` has the call's name. No middleware or listener runs.

    A call's entry is a result (a list for `call_all`), an exception, or a function of each job's arguments. An
    exception becomes a `CallError`, except that a `CallTimeoutError` times the call out. The caller then runs again
    from the top.

    A workflow runs again from the top after every step, and its steps are retried without a delay.
    """

    __test__ = False

    def __init__(
        self,
        app: _Application,
        *,
        steps: Mapping[str, object] | None = None,
        signals: Mapping[str, object] | None = None,
        retry_count: int = 0,
        in_batch: bool = False,
        failure: JobFailure | None = None,
    ) -> None:
        self.sent: list[OutgoingJob] = []
        """The jobs and messages that the task has sent, in order."""
        self.chunks: list[Any] = []
        """The values that the task has emitted, without those that a viewer would discard."""
        self._registry = app._registry
        self._stubs = dict(steps or {})
        self._signals = signals or {}
        self._fields: Wire = {"retry_count": retry_count} | ({"batch_id": new_id()} if in_batch else {})
        if failure:
            source = {"queue": failure.queue, "id": failure.id, "reason": failure.reason, "output": failure.error}
            self._fields["source"] = source

    def run(self, job: PreparedJob[R]) -> R:
        """Returns the task's result, or raises its exception."""
        return cast(R, run(self._run(job)))

    async def arun(self, job: PreparedJob[R]) -> R:
        return cast(R, await arun(self._run(job)))

    def _run(self, prepared: PreparedJob[Any]) -> Operation[object]:
        previous = Client.test_server
        if previous and previous.is_recorder:
            raise MillpondError("invalid_state", "another TestJob is running in this process")
        types = prepared._types
        signals = {name: types.dump_signal(name, data) if types else data for name, data in self._signals.items()}
        job = with_id(prepared) | self._fields | {"queue": prepared.queue}
        stream = MemoryStream()
        Client.test_server = _Recorder(self.sent)
        try:
            execution = yield from self._attempt(job, signals, stream)
        finally:
            Client.test_server = previous
            self.chunks += [chunk["data"] for chunk in stream.chunks]
        if execution.error is not None:
            raise execution.error
        return execution._result

    def _attempt(
        self, fields: Wire, signals: Wire, stream: MemoryStream, stub: Runner | None = None
    ) -> Operation[Execution]:
        """Returns the attempt's last run."""
        time = datetime.now(UTC).isoformat()
        job: Wire = {"state": "active", "priority": 0, "expire_in": "900s", "retry_count": 0}
        job |= self._registry.client.queue_defaults | self._declared_cost(fields) | fields
        job |= dict.fromkeys(("create_time", "start_at", "start_time"), time)
        steps = _TestSteps(self._registry.client.connection, job)
        for name, data in signals.items():
            steps.send_signal(name, data, time)
        while True:
            stream.begin_run(steps.entries)
            execution = Execution(self._registry, deepcopy(job), stream.report, stub)
            execution.task_run.isolate(steps, {name: _as_function(each) for name, each in self._stubs.items()})
            execution.state.replay_every_step()
            yield RunHere(execution)
            stream.end_run(steps.entries)
            verb, fields, holds = execution.settlement
            if execution.error is not None or verb == "complete":
                return execution
            if "wait_for" in fields:
                if not (yield from self._run_children(steps, signals)):
                    steps.end_one(fields["wait_for"])
            elif "delay" in fields:
                raise SnoozeError(parse_duration(fields["delay"]), hold=next(iter(holds or ()), None))
            job["has_run_under_lease"] = True

    def _declared_cost(self, job: Wire) -> Wire:
        """A send leaves a default cost to the server."""
        client = self._registry.client
        queue = job["queue"]
        tasks = (client.task_options | client.task_finder()).get(queue, {})
        options = client.declaration(queue).get("options", {}) | tasks.get(task_name(job) or "", {})
        return given(cost=options.get("cost"))

    def _run_children(self, steps: "_TestSteps", signals: Wire) -> Operation[bool]:
        """Ends the pending calls, and returns whether there were any."""
        children = [(step, child) for step, child in steps.unfinished_children() if step["state"] == "pending"]
        for step, child in children:
            if step["state"] != "pending":
                continue
            job = steps.called[child["id"]] | {"caller": steps.caller_of(step)}
            stub = child_stub(self._registry, self._stubs, step, child["index"], job)
            execution = yield from self._attempt(job, signals, MemoryStream(), stub)
            if execution.error is not None and not isinstance(execution.error, Exception | SystemExit):
                raise execution.error
            if stub and isinstance(execution.error, CallTimeoutError):
                steps.time_out(step)
            state = "completed" if execution.error is None else "failed"
            steps.end_child(step, child, state, execution.settlement.fields.get("output"))
        return bool(children)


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
    def __init__(self, server: Connection, job: Wire) -> None:
        super().__init__(server, job)
        self.called: dict[str, Wire] = {}
        """The jobs of its calls, by ID."""

    def call(self, body: Wire) -> Wire:
        for job in body["jobs"]:
            self.called.setdefault(job["id"], job)
        return super().call(body)

    def time_out(self, step: Wire) -> None:
        self._journal.expire(step)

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
