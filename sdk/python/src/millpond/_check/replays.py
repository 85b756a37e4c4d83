"""Reads and replays the sampled jobs side by side, each in a thread, so that no workflow can block the check."""

import asyncio
from collections import deque
from enum import Enum, auto
from typing import TypeAlias

from .._clock import now
from .._errors import MillpondError
from .._operation import Operation, Sleep, run, wait_for
from .._records import Wire
from .._tasks.execution import Execution
from .._tasks.registry import Registry
from .findings import Finding, already_fails_with, finding_of, prepare_replay, unreadable
from .threads import SharedLoop, start

# It covers the wait for a slow branch.
_TIMEOUT = 60.0
# The maximum number of replays that started within _HEAD_START. It limits the load on the application's database.
_STARTING_MAX = 8
_HEAD_START = 0.2
_POLL_INTERVAL = 0.005
_CLOSE_WAIT = 2.0
_QUEUED = ("created", "retry")


class Passed(Enum):
    SOUND = auto()
    """It can go on, or a worker has started it."""
    ENDED = auto()
    """It has finished or was deleted since it was sampled."""


Outcome: TypeAlias = Finding | Passed


def replay_all(registry: Registry, sampled: list[Wire]) -> Operation[list[Outcome]]:
    shared = SharedLoop()
    unstarted = deque(enumerate(sampled))
    running: dict[int, _Replay] = {}
    outcomes: dict[int, Outcome] = {}
    try:
        while unstarted or running:
            starting = sum(now() < each.started + _HEAD_START for each in running.values())
            for _ in range(min(_STARTING_MAX - starting, len(unstarted))):
                index, job = unstarted.popleft()
                running[index] = _Replay(registry, job, shared.loop)
            yield Sleep(_POLL_INTERVAL)
            for index, replay in list(running.items()):
                if outcome := replay.poll():
                    outcomes[index] = outcome
                    del running[index]
    finally:
        for replay in running.values():
            replay.cancel()
        shared.stop()
    deadline = now() + _CLOSE_WAIT
    while not shared.closed.done() and now() < deadline:
        yield Sleep(_POLL_INTERVAL)
    return [outcomes[index] for index in range(len(sampled))]


class _Replay:
    def __init__(self, registry: Registry, job: Wire, loop: asyncio.AbstractEventLoop) -> None:
        self.started = now()
        self._registry = registry
        self._path = f"/jobQueues/{job['queue']}/jobs/{job['id']}"
        self._loop = loop
        self._execution: Execution | None = None
        self._outcome = start(self._run)

    def poll(self) -> Outcome | None:
        if self._outcome.done():
            error = self._outcome.exception()
            return self._outcome.result() if error is None else unreadable(error, self._registry.client.coder)
        execution = self._execution
        steps = execution.task_run.steps if execution else None
        timeout = _TIMEOUT + 2 * (steps.journal.linger if steps else 0)
        if now() < self.started + timeout:
            return None
        # It can be blocked in a `finally`, after its verdict.
        outcome: Outcome = Finding("timeout", detail=f"code outside steps was still running after {timeout:g} s")
        if execution and steps and steps.gate.verdict:
            outcome = finding_of(execution) or Passed.SOUND
        self.cancel()
        return outcome

    def cancel(self) -> None:
        if self._execution:
            self._execution.state.cancel("the check of waiting jobs has ended")

    def _run(self) -> Outcome:
        job = self._read()
        if isinstance(job, Passed):
            return job
        if not (finding := self._replay(job)):
            return Passed.SOUND
        # A job that has ended meanwhile can have lost its steps.
        job = self._read()
        return job if isinstance(job, Passed) else finding

    def _read(self) -> Wire | Passed:
        try:
            job: Wire = run(self._registry.client.connection.request("GET", self._path))
        except MillpondError as error:
            if error.code not in ("job_not_found", "queue_not_found"):
                raise
            return Passed.ENDED
        if job["state"] not in (*_QUEUED, "active"):
            return Passed.ENDED
        return job if job["state"] in _QUEUED and job.get("workflow") else Passed.SOUND

    def _replay(self, job: Wire) -> Finding | None:
        execution = prepare_replay(self._registry, job)
        if isinstance(execution, Finding):
            return execution
        self._execution = execution
        if execution.is_async:
            wait_for(execution.arun(), self._loop)
        else:
            execution.run(self._loop)
        finding = finding_of(execution)
        return None if finding and finding.cause == "error" and already_fails_with(job, execution.error) else finding
