"""Stored failures, retries and races, on a server and inline."""

import asyncio
import ipaddress
import sqlite3
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from support import failure, ran_once

from millpond import (
    Millpond,
    RetryAfterError,
    SignalTimeoutError,
    SnoozeError,
    TerminalError,
    current_job,
    current_step,
)

HOUR = 3600
AT_ONCE = {"retry_delay": 0, "retry_backoff": False}


@pytest.fixture(params=["server", "inline"])
def either(request):
    """An application, and what runs its jobs."""
    work = request.getfixturevalue("drain") if request.param == "server" else lambda: None
    with Millpond(inline=request.param == "inline") as app:
        yield app, work


class Service(Counter):
    def __call__(self, name, failures=0):
        self[name] += 1
        if self[name] <= failures:
            raise ConnectionError(name)
        return name


def test_a_caught_failure_is_replayed_and_shown(either):
    app, work = either
    call = Service()

    @app.task
    def pay():
        job = current_job()
        try:
            paid = job.step("card", call, "card", 1)
        except ConnectionError:
            paid = job.step("wallet", call, "wallet")
        job.receive_signal("go")
        return paid

    handle = pay.enqueue()
    work()
    handle.send_signal("go")
    work()
    assert (handle.result(0), call, handle.get().logs) == ("wallet", {"card": 1, "wallet": 1}, [])
    card = handle.steps()[0]
    assert (card.state, card.error["name"], card.order, card.superseded) == ("failed", "ConnectionError", 1, False)


@pytest.mark.parametrize("retries", [None, 1])
def test_an_error_that_is_passed_on_is_retried_unless_it_is_final(either, caplog, retries):
    app, work = either
    call = Service()

    @app.task(**AT_ONCE)
    def fulfil():
        job = current_job()
        try:
            return job.using(retries=retries).step("ship", call, "ship", 2)
        except ConnectionError:
            job.step("refund", call, "refund")
            raise

    handle = fulfil.enqueue()
    work()
    assert ("steps have run after its failure" in caplog.text) == (retries is None)
    assert "failed in attempt 1 at step 'ship'" in caplog.text
    if retries:
        assert failure(handle)["message"] == "ship" and handle.steps()[0].final and handle.retry()
        work()
        assert call["ship"] == 2 and "no retry repeats" in caplog.text and handle.retry(discard_steps=True)
        work()
    assert (handle.result(0), call) == ("ship", {"ship": 3, "refund": 1})


def test_the_retries_of_a_job_renew_when_its_failed_step_succeeds(either):
    app, work = either
    call = Service()

    @app.task(retry_limit=1, **AT_ONCE)
    def export():
        return [current_job().step("page", call, page, 1) for page in range(4)]

    handle = export.enqueue()
    work()
    assert handle.result(0) == [0, 1, 2, 3] and [step.tries for step in handle.steps()] == [2] * 4


def test_a_step_spends_its_own_retries_with_one_key(local, drain, millpond_server):
    errors = [OSError(), SnoozeError(HOUR), RetryAfterError("busy", delay=0), KeyError(), None]
    keys = []

    def ship():
        keys.append(current_step().idempotency_key)
        raise errors.pop(0)

    @local.task(no_retry_on=KeyError)
    def fulfil():
        current_job().using(retries=9, retry_delay=HOUR).step("ship", ship)

    handle = fulfil.enqueue()
    for count in (1, 2, 4):
        drain()
        assert len(keys) == count
        millpond_server.run_deferred()
    [step] = handle.steps()
    assert (step.tries, step.final, step.error["name"], len(set(keys))) == (3, True, "KeyError", 1)
    assert [attempt.step for attempt in handle.get().attempts] == ["ship"]


@pytest.mark.parametrize("is_async", [False, True])
def test_the_first_of_several_signals_leaves_the_others(either, is_async):
    app, work = either

    def decide():
        return [current_job().receive_first_signal(["yes", "no"]) for _ in range(4)]

    async def adecide():
        return [await current_job().areceive_first_signal(["yes", "no"]) for _ in range(4)]

    handle = app.task(adecide if is_async else decide).enqueue()
    signals = [["no", 1], ["yes", 2], ["no", 3], ["yes", 4]]
    for name, data in signals:
        handle.send_signal(name, data)
        if data > 2:
            work()
    assert handle.result(0) == signals


def test_a_race_is_won_by_a_step_or_by_a_signal_that_arrives_during_one(either):
    app, work = either

    async def signal_and_hang():
        await task.job(current_job().id).asend_signal("stop", "stopped")
        await asyncio.Event().wait()

    @app.task
    async def task():
        job = current_job()
        return [
            await job.race({"late": job.asleep_for("late", HOUR), "done": job.astep("a", asyncio.sleep, 0.01, 1)}),
            await job.race([job.astep("b", signal_and_hang), job.areceive_signal("stop")]),
        ]

    handle = task.enqueue()
    work()
    assert handle.result(0) == [["done", 1], "stopped"]
    assert {step.name: step.state for step in handle.steps()}["late"] == "cancelled"


def test_a_manual_retry_repeats_parallel_and_wrapped_timeouts(local, drain, millpond_server):
    names = ["legal", "finance"]

    @local.task
    async def approve():
        try:
            return await asyncio.gather(*(current_job().areceive_signal(name, timeout=HOUR) for name in names))
        except SignalTimeoutError as error:
            raise TerminalError("not approved") from error

    handle = approve.enqueue()
    drain()
    for name in names:
        millpond_server.time_out_wait(handle, name)
    assert drain() and handle.retry() and drain()
    for name in names:
        handle.send_signal(name, name)
    assert drain() and handle.result(0) == names


def test_a_timeout_on_which_a_step_has_acted_stands(local, drain):
    @local.task
    def order():
        try:
            current_job().receive_signal("paid", timeout=0)
        except SignalTimeoutError:
            current_job().step("release", int)
            raise

    handle = order.enqueue()
    assert drain() and handle.retry() and handle.send_signal("paid") and drain()
    assert failure(handle) and "no retry repeats" in handle.get().logs[-1]


def test_middleware_commits_at_a_suspension(local, drain, request):
    database = sqlite3.connect(":memory:")
    request.addfinalizer(database.close)
    database.execute("create table events (name text)")

    def transaction(job):
        with database:
            yield

    @local.task
    def fulfil():
        current_job().step("reserve", database.execute, "insert into events values ('reserved')")
        with suppress(Exception):
            current_job().receive_signal("go")

    local.use(attempt=transaction)
    handle = fulfil.enqueue()
    assert drain() and handle.send_signal("go") and drain() and ran_once(handle)
    assert database.execute("select * from events").fetchall() == [("reserved",)]


@pytest.mark.parametrize(
    ("error", "state", "attempts"),
    [(TerminalError(), "failed", 1), (RetryAfterError("", delay=HOUR), "retry", 1), (SnoozeError(HOUR), "created", 0)],
)
def test_an_error_chooses_the_outcome_from_inside_a_task_group(local, drain, error, state, attempts):
    async def charge():
        raise error

    @local.task(**AT_ONCE)
    async def check_out():
        async with asyncio.TaskGroup() as group:
            group.create_task(charge())

    check_out.enqueue()
    assert [(job.state, len(job.attempts)) for job in drain()] == [(state, attempts)]


def test_a_rate_limit_can_leave_out_resumes(local, drain):
    local.declare_queue("default", rate_limit={"max": 1, "per": HOUR, "count_resumes": False})
    handle = local.task(lambda: current_job().receive_signal("go")).enqueue()
    assert drain() and handle.send_signal("go", 7) and drain() and handle.result(0) == 7


@pytest.mark.parametrize(("origin", "try_count"), [("task", 2), ("library", 1), ("helper", 1), ("wrapper", 1)])
def test_an_error_of_the_task_that_quotes_a_failure_passes_it_on(either, origin, try_count):
    app, work = either
    call = Service()

    @app.task(retry_limit=1, **AT_ONCE)
    async def pay():
        [error] = await asyncio.gather(current_job().astep("card", call, "card", 9), return_exceptions=True)
        await current_job().astep("note", int)
        if origin == "library":
            ipaddress.ip_address("card")
        if origin == "helper":
            Service()("card", 1)
        if origin == "wrapper":
            raise RuntimeError(f"mail failed: {error}") from ConnectionError(str(error))
        raise RuntimeError(f"failed: {error}")

    handle = pay.enqueue()
    work()
    assert "card" in failure(handle)["message"] and call["card"] == try_count


@pytest.mark.parametrize("step_count", [0, 2])
def test_a_deadline_in_a_task_loses_to_signals(either, step_count):
    app, work = either

    @app.task
    async def poll():
        job = current_job()
        await job.areceive_signal("open")
        deadline = asyncio.create_task(job.asleep_for("close", HOUR))
        for _ in range(step_count):
            await job.astep("invite", asyncio.sleep, 0.01)
        return [await job.race([deadline, job.areceive_signal("vote")]) for _ in range(2)]

    handle = poll.enqueue()
    for data, name in enumerate(["vote", "open", "vote"]):
        handle.send_signal(name, data)
        work()
    assert handle.result(0) == [0, 2]


def test_a_step_on_another_thread_knows_its_job_and_stores_no_frames_of_the_runner(either):
    app, work = either

    @app.task(retry_limit=0)
    def pay():
        with ThreadPoolExecutor() as pool:
            pool.submit(current_job().step, "card", lambda: Service()(current_job().id, 1)).result()

    handle = pay.enqueue()
    work()
    for error in (failure(handle), handle.steps()[0].error):
        assert error["message"] == handle.id
        assert "raise ConnectionError" in error["stack"] and "millpond/_" not in error["stack"]


def test_a_manual_retry_does_not_charge_an_order_that_was_refunded(either):
    app, work = either
    call = Service()

    @app.task
    async def checkout():
        job = current_job()
        refunded = asyncio.Event()

        async def charge():
            await refunded.wait()
            call("charge", 1)

        try:
            await asyncio.gather(
                job.using(retries=5, retry_delay=0).astep("charge", charge),
                job.using(retries=0).astep("ship", call, "ship", 1),
            )
        except ConnectionError:
            await job.astep("refund", call, "refund")
            refunded.set()
            raise

    handle = checkout.enqueue()
    work()
    handle.retry()
    work()
    assert failure(handle)["message"] == "ship" and call == {"charge": 1, "ship": 1, "refund": 1}
