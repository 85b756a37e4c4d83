"""A process has a bounded number of step waits in flight, and its other jobs poll."""

import asyncio
import json
import threading
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from support import WAIT, eventually
from test_long_journals import patient, resumed

from millpond import current_job
from millpond._options import parse_duration
from millpond._steps import alarm, wait_places
from millpond._stores.steps import ServerSteps

__all__ = ["patient"]


@pytest.fixture(autouse=True)
def own_places(monkeypatch):
    """A wait of an earlier test can still be in flight."""
    monkeypatch.setattr(wait_places, "_by_process", {})


@pytest.fixture
def one_place(monkeypatch):
    monkeypatch.setattr(wait_places, "_JOBS_MAX", 1)


@pytest.fixture
def fast_polls(monkeypatch):
    monkeypatch.setattr("millpond._steps.suspension._REFRESH_INTERVAL", 0.05)


@pytest.fixture
def requests(bench, proxy):
    """The body of each `:step` request."""
    bodies = []
    record = proxy.before

    def before(path, body):
        if path.endswith(":step"):
            bodies.append(json.loads(body))
        return record(path, body)

    proxy.before = before
    return bodies


@pytest.fixture
def unanswered(monkeypatch):
    """Holds each wait until `end()`, as a proxy that drops it would. `waits` has the names of their steps."""
    waits = []
    has_ended = threading.Event()

    def wait(_, reads):
        waits.append([read["name"] for read in reads])
        has_ended.wait(2 * WAIT)
        yield from ()

    monkeypatch.setattr(ServerSteps, "wait", wait)
    yield SimpleNamespace(waits=waits, end=has_ended.set)
    has_ended.set()


def listener(app):
    """Returns a task that runs a step until it has received the signal that its argument names."""

    @app.task
    async def listen(name):
        job = current_job()
        signal = asyncio.create_task(job.areceive_signal(name))
        await job.astep("work", ended, signal)
        return await signal

    return listen


async def ended(task):
    await asyncio.wait([task], timeout=WAIT)


def has_polled(requests, name):
    """The first request creates the step."""
    return sum("wait" not in body and any(step["name"] == name for step in body["steps"]) for body in requests) > 1


def finish(handle, settlement, name):
    handle.send_signal(name, name)
    assert settlement.result(WAIT).fields == {"output": name}


def start(bench, task, name):
    handle = task.enqueue(name)
    return handle, bench.start(handle), name


def test_a_wait_lasts_10_seconds(bench, requests):
    job = start(bench, listener(bench.app), "a")
    eventually(lambda: bench.waits)
    finish(*job)
    assert {parse_duration(body["wait"]) for body in requests if "wait" in body} == {10}


def test_32_jobs_wait_and_the_next_polls(bench, requests, unanswered):
    task = listener(bench.app)
    waiting = [start(bench, task, str(number)) for number in range(32)]
    eventually(lambda: len(unanswered.waits) == 32)
    polling = start(bench, task, "last")
    eventually(lambda: has_polled(requests, "last") or len(unanswered.waits) > 32)
    assert len(unanswered.waits) == 32
    finish(*polling)
    for handle, _, name in waiting:
        handle.send_signal(name, name)
    unanswered.end()
    assert [settlement.result(WAIT).fields for _, settlement, _ in waiting] == [{"output": str(n)} for n in range(32)]


def test_a_job_without_a_place_does_not_wait_for_a_call(bench, one_place, patient, unanswered):
    holder = start(bench, listener(bench.app), "a")
    eventually(lambda: unanswered.waits)
    handle = resumed(bench, 32)
    assert "wait_for" in bench.start(handle).result(WAIT).fields and unanswered.waits == [["a"]]
    unanswered.end()
    finish(*holder)


def test_a_job_replaces_its_own_wait_one_at_a_time(bench, requests, one_place, fast_polls, unanswered):
    @bench.app.task
    async def task(last):
        job = current_job()
        earlier = []
        for count, name in enumerate("ab", 1):
            earlier.append(asyncio.create_task(job.areceive_signal(name)))
            await job.astep(f"send {name}", asyncio.to_thread, eventually, lambda n=count: len(unanswered.waits) == n)
        signal = asyncio.create_task(job.areceive_signal(last))
        await job.astep("work", ended, signal)
        for each in earlier:
            each.cancel()
        return await signal

    job = start(bench, task, "c")
    eventually(lambda: has_polled(requests, "c") or len(unanswered.waits) > 2)
    assert unanswered.waits == [["a"], ["a", "b"]]
    unanswered.end()
    eventually(lambda: ["a", "b", "c"] in unanswered.waits)
    finish(*job)


@pytest.mark.parametrize("ending", ["signal", "cancellation", "error"])
def test_a_place_is_freed(bench, one_place, ending):
    bench.response = (503, b"{}") if ending == "error" else None
    task = listener(bench.app)
    first = start(bench, task, "a")
    eventually(lambda: bench.waits)
    if ending == "cancellation":
        first[0].cancel()
        first[1].exception(WAIT)
    if ending == "signal":
        finish(*first)
    second = start(bench, task, "b")
    eventually(lambda: ["b"] in bench.waits)
    finish(*second)
    if ending == "error":
        finish(*first)


def test_a_thread_that_cannot_start_takes_no_place(bench, one_place, fast_polls, monkeypatch):
    task = listener(bench.app)
    unstartable = Mock(**{"Thread.return_value.start.side_effect": RuntimeError})
    with monkeypatch.context() as patch:
        patch.setattr(alarm, "threading", unstartable)
        first = start(bench, task, "a")
        eventually(lambda: unstartable.Thread.called)
        finish(*first)
    second = start(bench, task, "b")
    eventually(lambda: ["b"] in bench.waits)
    finish(*second)
