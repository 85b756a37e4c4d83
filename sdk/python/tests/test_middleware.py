"""Middleware, retry rules and events, as far as they need no worker."""

import asyncio
import contextvars
from datetime import UTC, datetime, timedelta

import pytest

from millpond import Millpond, MillpondError, RetryAfterError, SnoozeError, TerminalError, current_workflow
from millpond.testing import TestJob

tenant = contextvars.ContextVar("tenant", default=None)
ERRORS = {
    "reset": lambda: ConnectionResetError(),
    "refused": lambda: ConnectionRefusedError(),
    "value": lambda: ValueError(),
    "stop": lambda: StopIteration(),
    "group": lambda: ExceptionGroup("", [ValueError(), ConnectionResetError()]),
    "mixed group": lambda: ExceptionGroup("", [ConnectionResetError(), ConnectionRefusedError()]),
    "later": lambda: RetryAfterError("", delay=1000),
    "terminal": lambda: TerminalError(),
    "snooze": lambda: SnoozeError(1000),
}


def end(how=None):
    if how:
        raise ERRORS[how]()
    return tenant.get()


async def aend(how=None):
    return end(how)


@pytest.fixture
def app(millpond_server):
    return Millpond()


@pytest.mark.parametrize("function", [end, aend])
def test_middleware_carries_a_context_from_the_send_to_the_attempt(millpond_server, app, function):
    calls = []

    def send(jobs):
        for job in jobs:
            job.data["tenant"] = "acme"
        calls.append((yield))

    def outer(job):
        tenant.set(job.data["tenant"])
        calls.append((job.task, (yield)))

    def inner(_):
        return f"{(yield)}!"

    app.use(send=send, attempt=outer)
    app.use(attempt=inner)
    handle = asyncio.run(app.task(name="t")(function).aenqueue())
    asyncio.run(millpond_server.adrain())
    assert (calls, handle.result(0), tenant.get()) == ([[handle], ("t", "acme!")], "acme!", None)


def test_every_kind_of_send_passes_the_middleware_with_a_copy(app):
    def send(jobs):
        for job in jobs:
            job.data["seen"] += 1
            job.options.update(priority=7, expire_in=job.options["expire_in"] * 2)
        yield

    app.use(send=send)
    queue, tomorrow = app.job_queue("q"), datetime.now(UTC).replace(microsecond=0) + timedelta(days=1)
    options = {"data": {"seen": 0}, "expire_in": timedelta(minutes=1), "start_at": tomorrow, "group": "g"}
    prepared = queue.prepare(**options)
    app.enqueue_all([prepared] * 2)
    (flow := app.flow()).add("a", prepared)
    flow.enqueue()
    queue.subscribe("event")
    app.publish("event", **options)
    queue.update_jobs(singleton_key="k", upsert=True, **options)
    stored = [(job.data["seen"], job.priority, job.raw["expire_in"], job.start_at) for job in queue.find_jobs()]
    assert stored == [(1, 7, "120s", tomorrow)] * 5


def refuses(_):
    raise MillpondError("own", "not today")
    yield


def skips(_):
    yield from ()


def repeats(_):
    yield
    yield


def moves(jobs):
    jobs[0].queue = "other"
    yield


def swallows(_):
    try:
        yield
    except ValueError:
        return


def recovers(_):
    try:
        yield
    except ValueError:
        return "recovered"


def test_a_send_that_middleware_stops_stores_nothing(millpond_server):
    for layer, message in [(refuses, "not today"), (skips, "without yielding"), (moves, "cannot change the queue")]:
        (app := Millpond()).use(send=layer)
        pytest.raises(MillpondError, app.job_queue("q").send).match(message)
    assert millpond_server.enqueued() == []


def test_what_attempt_middleware_makes_of_an_outcome(millpond_server):
    def outcome(layer, how=None):
        (app := Millpond()).use(attempt=layer)
        app.task(retry_limit=0)(end).enqueue(how)
        [job] = millpond_server.drain(raise_errors=False)
        return job.output if job.state == "completed" else job.output.get("code", job.output["name"])

    assert outcome(skips) == outcome(repeats) == "invalid_middleware"
    assert outcome(refuses) == "own"
    assert outcome(swallows, "value") == "ValueError"
    assert outcome(recovers, "value") == "recovered"
    assert outcome(recovers, "stop") == "StopIteration"


def test_retries_and_their_events_follow_the_type_of_the_exception(millpond_server, app):
    events = {}
    for name in ("completed", "retried", "failed"):
        app.on(name, lambda _: 1 / 0)
        app.on(name)(lambda event, name=name: events.setdefault(name, []).extend(event.job.data["args"]))
    app.off("failed", app.on("failed", lambda _: events.clear()))
    task = app.task(retry_on=[ConnectionError], no_retry_on=ConnectionRefusedError, retry_delay=1000)(end)
    handles = {how: task.enqueue(how) for how in [None, *ERRORS]}
    millpond_server.drain(raise_errors=False)
    assert events == {
        "completed": [None],
        "retried": ["reset", "group", "later"],
        "failed": ["refused", "value", "stop", "mixed group", "terminal"],
    }
    assert [how for how, handle in handles.items() if handle.get().state == "failed"] == events["failed"]
    assert handles["value"].get().output["name"] == "ValueError"


def test_bad_declarations_are_named():
    app = Millpond()
    pytest.raises(MillpondError, app.use, attempt=aend).match("attempt is .* a def that yields once")
    pytest.raises(MillpondError, app.on, "done").match(
        "event is 'done', expected started, completed, retried or failed"
    )
    pytest.raises(MillpondError, app.task(retry_on=ValueError()), end).match(r"retry_on is ValueError\(\)")
    pytest.raises(MillpondError, app.task(end).using, retry_on=ValueError).match("retry_on is not an option")


@pytest.mark.parametrize("is_inline", [False, True])
def test_started_precedes_each_run_but_no_replay_of_a_test_helper(request, is_inline):
    server = None if is_inline else request.getfixturevalue("millpond_server")
    events = []
    with Millpond(inline=is_inline) as app:
        app.on("started", lambda event: events.append((event.job.retry_count, event.job.resumed)))
        for name in ("retried", "completed"):
            app.on(name, lambda _, name=name: events.append(name))

        @app.workflow(name="order", retry_delay=0, retry_backoff=False)
        def order():
            job = current_workflow()
            job.step("reserve", int)
            job.step("announce", lambda: job.emit("reserved"))
            if job.retry_count == 0:
                raise OSError("not yet")
            job.receive_signal("paid")

        handle = order.enqueue()
        server and server.drain(raise_errors=False)
        handle.send_signal("paid")
        server and server.drain()
        TestJob(app, signals={"paid": None}, retry_count=1).run(order.prepare())
    assert events == [(0, False), "retried", (1, False), (1, True), "completed"]
