"""A real, temporary server for tests. pytest gets it as the fixture `millpond_server`."""

import asyncio
import contextvars
import itertools
import threading
from collections.abc import Mapping
from contextlib import suppress
from copy import deepcopy
from typing import Any, Protocol, Self

from ._app import Millpond
from ._attached import TemporaryStore, on_database
from ._attempt.state import add_warning
from ._client import DEFAULT_SCHEMA, Client
from ._clock import now
from ._declarations import Declarations
from ._errors import CodecError, MillpondError, TaskInterrupted, leaves, seconds
from ._events import event_after
from ._http.connection import Connection
from ._job_queue import JobQueue
from ._limit import Limit
from ._operation import Operation, Sleep, both, run
from ._options import Duration
from ._queue_task import QueueTask
from ._records import Job, Wire
from ._streams.buffer import ChunkBuffer
from ._task import Task
from ._tasks.completion import NotCommittedError
from ._tasks.execution import FETCH_FIELDS, Execution, settle_request
from ._tasks.holds import hold_requests, warn_of_refused_hold
from ._tasks.inline import RunHere, settle_unfenced, thread_runner
from ._tasks.registry import Registry, registries, workflows_field
from ._tasks.unit import TestJob
from ._wire.names import new_id

__all__ = ["TestJob", "TestServer"]

_LINES_MAX = 1000
_POLL_INTERVAL = 0.05


class _Identified(Protocol):
    """A handle, a job or Django's result."""

    @property
    def id(self) -> str: ...


class TestServer:
    """An empty server that every `Millpond` of this process uses inside the `with` block, whatever its settings.

    It runs on SQLite, or in a new environment of `database`.
    """

    __test__ = False

    def __init__(self, database: str | Mapping[str, object] | None = None) -> None:
        store = None if database is None else on_database(database, DEFAULT_SCHEMA).settings
        self._store = TemporaryStore(store)
        server = self._store.server
        self.url = server.url
        """The address for other processes."""
        self.environment = f"orgs/test/projects/test/envs/t{new_id()}" if store else None
        """The environment for other processes, if the server runs on `database`."""
        self._connection = Connection(server, environment=self.environment, schema=DEFAULT_SCHEMA if store else None)
        self._inspector = Millpond(url=self.url, tracing=False)
        self._previous: Connection | None = None
        self._replaying: set[tuple[str, str]] = set()
        """The queue and ID of each job whose last run has ended only for a workflow's replay."""

    def __enter__(self) -> Self:
        self._previous, Client.test_server = Client.test_server, self._connection
        try:
            self._inspector.ensure_environment()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        Client.test_server = self._previous
        if not asyncio._get_running_loop():
            # The tasks' loop outlasts the test, as do the application's clients that are bound to it.
            thread_runner().run(self._connection.transport.aclose())
        self._connection.close()
        self._store.remove()

    def enqueued(self, task: Task[..., Any, Any] | None = None, *, queue: str | None = None) -> list[Job]:
        """Returns the waiting jobs in creation order, including retries and deferred or blocked jobs."""
        if isinstance(task, QueueTask):
            return self.enqueued(queue=task.queue) if queue in (None, task.queue) else []
        jobs: list[Job] = []
        for info in self._inspector.job_queues():
            if queue in (None, info.name):
                data = task and {"task": getattr(task, "module_path", task.name)}
                jobs += self._inspector.job_queue(info.name).find_jobs(states=["created", "retry"], data=data)
        return sorted(map(_decoded, jobs), key=lambda job: job.create_time)

    def run_deferred(self) -> None:
        """Ends delays, snoozes, holds, open breakers, and the retry delays of jobs and steps, but no sleep or wait."""
        for job in self.enqueued():
            queue = self._inspector.job_queue(job.queue)
            if "waiting_for" not in job.raw:
                queue.update_jobs(job.id, delay=0)
            handle = queue.job(job.id)
            steps = handle.steps() if job.raw.get("step_count") else []
            for name in {step.name for step in steps if (step.kind, step.state) == ("run", "pending")}:
                run(self._connection.request("POST", f"{handle._path}:wake", {"name": name}))
        for info in self._inspector.job_queues():
            queue = self._inspector.job_queue(info.name)
            if limit := info.raw["spec"].get("limit"):
                _clear_holds(self._inspector.limit(limit))
            _clear_holds(queue)
            if info.breakers:
                queue.close_breaker()

    def _drain(self, *, raise_errors: bool = True, timeout: Duration = 30) -> Operation[list[Job]]:
        """Runs ready jobs in this thread until none is left, and returns them as they were after each attempt.

        A task's exception is stored, and then raised here unless `raise_errors` is false.

        That includes called jobs, even if the caller would catch their `CallError`. It applies the tasks' declarations,
        and leaves jobs that a limit or breaker holds back. All coroutines share one event loop, also across tests, but
        `adrain` uses the caller's.

        A workflow runs again from the top after every step, its steps are retried without a delay, and a departure
        fails its job at once.
        """
        deadline = now() + seconds("timeout", timeout)
        for registry in [*registries.values()]:
            registry.import_tasks()
        done: list[Job] = []
        declared: set[tuple[int, str]] = set()
        yield from self._supervise()
        while found := (yield from self._next_job(declared)) or (yield from self._late_job(declared)):
            if job := (yield from self._work(*found, raise_errors, deadline)):
                done.append(job)
                if job.raw.keys() & {"step_count", "caller"}:
                    yield from self._supervise()
            if now() >= deadline and (yield from self._ready_queues()):
                raise MillpondError("drain_timeout", f"jobs are still ready after {timeout} s and {len(done)} attempts")
        return done

    def _skip_sleep(self, job: _Identified, name: str | None = None, *, timeout: Duration = 30) -> Operation[None]:
        """Waits until the job has a pending sleep, of this name if one is given, and ends it."""
        return self._wake(job.id, ["sleep"], name, timeout)

    def _time_out_wait(self, job: _Identified, name: str | None = None, *, timeout: Duration = 30) -> Operation[None]:
        """Waits until the job has a pending wait for a signal, or a wait or call of this name, and times it out."""
        return self._wake(job.id, ["wait"] if name is None else ["wait", "call"], name, timeout)

    drain, adrain = both(_drain)
    skip_sleep, askip_sleep = both(_skip_sleep)
    time_out_wait, atime_out_wait = both(_time_out_wait)

    def _wake(self, id: str, kinds: list[str], name: str | None, timeout: Duration) -> Operation[None]:
        deadline = now() + seconds("timeout", timeout)
        handle = yield from self._inspector._find_job(id)
        if handle is None:
            raise MillpondError("job_not_found", f"the test server has no job {id}", value=id)
        while not (yield from handle._get()).finish_time:
            for step in (yield from handle._steps()):
                if step.kind in kinds and step.state == "pending" and name in (None, step.name):
                    yield from self._connection.request("POST", f"{handle._path}:wake", {"name": step.name})
                    return
            if now() >= deadline:
                break
            yield Sleep(_POLL_INTERVAL)
        wanted = kinds[0] if name is None else f"{kinds[0]} {name!r}"
        why = yield from handle._why()
        raise MillpondError("invalid_state", f"drain() or a worker must first run job {id} up to its {wanted}: {why}")

    def _ready_queues(self) -> Operation[list[str]]:
        return [info.name for info in (yield from self._inspector._job_queues()) if info.ready_count]

    def _supervise(self) -> Operation[object]:
        """Waits for the server's background work, which cancels the children of calls and passes some outcomes on."""
        return self._connection.request("POST", "/jobs:supervise", {}, idempotent=True)

    def _late_job(self, declared: set[tuple[int, str]]) -> Operation[tuple[Registry, Wire] | None]:
        yield from self._supervise()
        return (yield from self._next_job(declared))

    def _next_job(self, declared: set[tuple[int, str]]) -> Operation[tuple[Registry, Wire] | None]:
        newest_first = [*registries.values()][::-1]
        for queue in (yield from self._ready_queues()):
            owners = [registry for registry in newest_first if queue in registry.queues]
            # `using(queue=...)` can put a task in any queue, but the jobs of other programs must stay.
            first = yield from self._inspector.job_queue(queue)._find_jobs(states=["created", "retry"], limit=1)
            guests = (each for job in first for each in newest_first if each.has_task_of(job.raw))
            if not (owners := owners or [each for each in guests if not each.has_dead_letters_in(queue)]):
                continue
            # Not every owner, because the application of an earlier test can still exist.
            for registry in (_registry_for(job.raw, owners[0], newest_first) for job in first):
                if (id(registry), queue) not in declared:
                    declared.add((id(registry), queue))
                    yield from Declarations(self._connection, registry.declared([queue])).apply(None)
            versions = {name: each for registry in newest_first[::-1] for name, each in registry.workflows.items()}
            if queue in owners[0].queue_tasks:
                versions = owners[0].workflows_in(queue)
            body = owners[0].fetch_fields(queue) | workflows_field(versions) | FETCH_FIELDS
            fetched = yield from self._connection.request("POST", f"/jobQueues/{queue}:fetch", body)
            for job in fetched["jobs"]:
                return _registry_for(job, owners[0], newest_first), job
        return None

    def _work(self, registry: Registry, job: Wire, raise_errors: bool, deadline: float) -> Operation[Job | None]:
        """Returns None if the job was released only for a workflow's replay."""
        reports = _Reports(self._connection, job)
        execution = yield from self._run_with_replays(registry, job, reports, deadline)
        job_path = f"/jobQueues/{job['queue']}/jobs/{job['id']}"
        request = self._connection.request
        verb = execution.settlement.verb
        error = execution.error
        if reports.may_commit and (yield from request("GET", job_path))["state"] == "completed":
            execution.adopt_commit()
            verb = "complete"
            error = None if isinstance(error, NotCommittedError) else error
        else:
            yield from reports.store()
            yield from self._settle(execution, job)
        if execution.asks_for_replay:
            return None
        stored = yield from request("GET", job_path)
        if verb != "release":
            yield RunHere(execution.announcement(event_after(verb, job, stored)))
        if error and (raise_errors or _ends_test(error)):
            raise error
        return registry.client.coder.lenient.read_job(stored)

    def _settle(self, execution: Execution, job: Wire) -> Operation[None]:
        settlement = execution.settlement
        for hold, path, body in hold_requests(job, settlement):
            try:
                yield from self._connection.request("POST", path, body)
            except MillpondError as error:
                warn_of_refused_hold(job, hold, error)
        if settlement.verb == "fail":
            # A circuit breaker takes a failure without a fence for an operator's.
            entry = {"id": job["id"], "lease_generation": job["lease_generation"]} | settlement.fields
            if (yield from self._connection.request("POST", *settle_request(job["queue"], "fail", [entry])))["ids"]:
                return
        yield from settle_unfenced(execution, settlement.verb)

    def _run_with_replays(
        self, registry: Registry, job: Wire, reports: "_Reports", deadline: float
    ) -> Operation[Execution]:
        """Keeps the lease, so that no rate limit counts a replay. Only a release discards the chunks that one repeats."""
        address = job["queue"], job["id"]
        while True:
            execution = Execution(registry, deepcopy(job), reports.add)
            execution.state.replay_every_step()
            if address in self._replaying:
                self._replaying.remove(address)
                execution.continue_test_run()
            yield _Run(execution)
            if not execution.asks_for_replay:
                return execution
            self._replaying.add(address)
            if reports.has_emitted or now() >= deadline:
                return execution
            yield from reports.store()
            job = job | {"has_run_under_lease": True, "resumed": True}


def _clear_holds(held: JobQueue | Limit) -> None:
    held.clear_hold()
    while groups := held.get().held_groups:
        for group in groups:
            held.clear_hold(group_id=group.id)


def _decoded(job: Job) -> Job:
    """Uses the codec of the newest application that can read the job, preferably one that runs it."""
    newest_first = [*registries.values()][::-1]
    for registry in sorted(newest_first, key=lambda each: not each.can_run(job.raw)):
        with suppress(CodecError):
            return registry.client.coder.read_job(job.raw)
    return job


def _ends_test(error: BaseException) -> bool:
    """Returns whether it holds an error that is not the job's, such as `KeyboardInterrupt` or `pytest.fail`."""
    return not all(isinstance(each, Exception | SystemExit | TaskInterrupted) for each in leaves(error))


def _registry_for(job: Wire, owner: Registry, candidates: list[Registry]) -> Registry:
    if job["queue"] in owner.queue_tasks:
        return owner
    return next((registry for registry in candidates if registry.has_task_of(job)), owner)


class _Reports:
    """The progress, logs and chunks of one attempt."""

    def __init__(self, server: Connection, job: Wire) -> None:
        self.may_commit = False
        self.has_emitted = False
        self._server = server
        self._job = job
        self._fields: Wire = {}
        self._chunks = ChunkBuffer()
        self._numbers = itertools.count(1)
        self._lock = threading.Lock()

    def add(self, kind: str, value: Any) -> None:
        # Parallel steps must not send their reports out of order.
        with self._lock:
            self._add(kind, value)

    def _add(self, kind: str, value: Any) -> None:
        if kind == "progress":
            self._fields["progress"] = value
        elif kind == "log":
            self._fields.setdefault("logs", []).append(value)
        elif kind == "warning":
            self._add("log", add_warning(self._fields, value))
        elif kind == "chunk":
            self.has_emitted = True
            self._chunks.add(value)
        elif kind == "flush":
            run(self.store())
        else:
            self.may_commit = True
            # The server refuses them after the commit.
            run(self.store())

    def store(self) -> Operation[None]:
        for page in self._chunks.take():
            yield from self._send({"chunks": page})
        if fields := self._fields:
            self._fields = {}
            yield from self._send(fields | {"logs": fields.get("logs", [])[-_LINES_MAX:]})

    def _send(self, fields: Wire) -> Operation[object]:
        fence = {"id": self._job["id"], "lease_generation": self._job["lease_generation"]}
        body = fence | fields | {"number": next(self._numbers)}
        return self._server.request("POST", f"/jobQueues/{self._job['queue']}:report", body)


class _Run(RunHere):
    """Never leaves the test's thread, to which its database connection or event loop can be bound."""

    def run(self) -> None:
        if self.work.is_async and asyncio._get_running_loop():
            raise RuntimeError("drain() cannot run an async task inside an event loop: use `await adrain()`")
        contextvars.copy_context().run(self.work.run, thread_runner())
