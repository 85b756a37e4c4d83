"""A run that stays learns from a long poll that one of its steps has ended."""

import asyncio
import threading

import pytest
from serving import in_thread
from support import WAIT, eventually, unknown_field

from millpond import current_job


@pytest.fixture
def no_polls(monkeypatch):
    monkeypatch.setattr("millpond._steps.suspension._REFRESH_INTERVAL", 2 * WAIT)
    monkeypatch.setattr("millpond._steps.alarm._PAUSE", 2 * WAIT)


def busy_task(app, style, names):
    """Returns a task that runs a step until it has received a signal of each name."""
    received = threading.Event()
    running = threading.Event()

    def work():
        running.set()
        return received.wait(WAIT)

    def blocking():
        job = current_job()
        step = in_thread(job.step, "work", work)
        running.wait(WAIT)
        values = [job.receive_signal(name) for name in names]
        received.set()
        return step.result() and values

    async def awaiting():
        job = current_job()
        step = asyncio.create_task(job.astep("work", asyncio.to_thread, work))
        values = [await job.areceive_signal(name) for name in names]
        received.set()
        return await step and values

    return app.task(name="busy")(blocking if style == "def" else awaiting)


@pytest.mark.parametrize("style", ["def", "async"])
def test_a_busy_run_is_woken_for_each_wait(bench, no_polls, style):
    handle = busy_task(bench.app, style, "abc").enqueue()
    settlement = bench.start(handle)
    for name in "abc":
        eventually(lambda name=name: [name] in bench.waits)
        handle.send_signal(name, name)
    assert settlement.result(WAIT).fields == {"output": ["a", "b", "c"]}
    assert bench.waits == [["a"], ["b"], ["c"]]


def test_a_further_wait_replaces_the_long_poll(bench, proxy, no_polls, request):
    record = proxy.before
    has_ended = threading.Event()
    request.addfinalizer(has_ended.set)

    def hold_the_first(path, body):
        """It could otherwise reach the server after the second, and end that."""
        record(path, body)
        if b'"wait":' in body and b'"b"' not in body:
            has_ended.wait(WAIT)

    proxy.before = hold_the_first

    @bench.app.task
    async def task():
        job = current_job()
        first = asyncio.create_task(job.areceive_signal("a"))
        await job.astep("first", asyncio.to_thread, eventually, lambda: len(bench.waits))
        second = asyncio.create_task(job.areceive_signal("b"))
        await job.astep("second", asyncio.to_thread, eventually, second.done)
        first.cancel()
        return await second

    handle = task.enqueue()
    settlement = bench.start(handle)
    eventually(lambda: ["a", "b"] in bench.waits)
    handle.send_signal("b", 2)
    assert settlement.result(WAIT).fields == {"output": 2}


@pytest.mark.parametrize("style", ["def", "async"])
def test_an_immediate_suspension_sends_no_long_poll(bench, style):
    child = bench.app.task(name="child", queue="children")(lambda: None)

    def blocking():
        current_job().call("child", child.prepare())

    async def awaiting():
        await asyncio.gather(*(current_job().acall(name, child.prepare()) for name in "abcde"))

    handle = bench.app.task(name="task")(blocking if style == "def" else awaiting).enqueue()
    assert "wait_for" in bench.start(handle).result(WAIT).fields and not bench.waits


@pytest.mark.parametrize("response", [(200, b'{"results": []}'), (503, b"{}")])
def test_a_run_polls_after_a_long_poll_that_returns_early(bench, monkeypatch, response):
    monkeypatch.setattr("millpond._steps.alarm._PAUSE", 2 * WAIT)
    monkeypatch.setattr("millpond._steps.suspension._REFRESH_INTERVAL", 0.01)
    bench.response = response
    handle = busy_task(bench.app, "async", "a").enqueue()
    settlement = bench.start(handle)
    eventually(lambda: bench.waits)
    handle.send_signal("a", 1)
    assert settlement.result(WAIT).fields == {"output": [1]} and bench.waits == [["a"]]


DECLINED = (200, b'{"results": [], "wait_declined": true}')


@pytest.mark.parametrize("refusal", [unknown_field("wait"), DECLINED], ids=["older", "short of connections"])
def test_a_server_that_refuses_the_wait_is_asked_once_and_then_polled(bench, monkeypatch, refusal):
    monkeypatch.setattr("millpond._steps.suspension._REFRESH_INTERVAL", 0.01)
    bench.response = refusal
    handle = busy_task(bench.app, "def", "ab").enqueue()
    settlement = bench.start(handle)
    eventually(lambda: bench.waits and not bench.execution.task_run.steps.store.can_wait)
    handle.send_signal("a", 1)
    eventually(lambda: any(step.name == "b" for step in handle.steps()))
    handle.send_signal("b", 2)
    assert settlement.result(WAIT).fields == {"output": [1, 2]} and bench.waits == [["a"]]
