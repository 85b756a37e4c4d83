"""Steps, sleeps and signals."""

import asyncio
import gc
import hashlib
import json
import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta

import pytest
from support import WAIT, eventually, extend_tasks, failure, finish, ran_once, runs, started

from millpond import Millpond, MillpondError, SignalTimeoutError, current_job, current_step

HOUR = 3600
AT_ONCE = {"retry_delay": 0, "retry_backoff": False}


@pytest.fixture
def older_server(millpond_server, monkeypatch):
    """Refuses the fields that 0.4.0 lacks."""
    request = millpond_server._connection.request
    known = {"id", "lease_generation", "kind", "name", "occurrence", "result", "duration"}

    def refuse(method, path, body=None, **options):
        is_newer = path.endswith(":step") and any(step.keys() - known for step in body["steps"])
        if is_newer or '"linger"' in json.dumps(body) or '"failed_steps"' in json.dumps(body):
            raise MillpondError("unknown_field", "unknown field", status=400)
        return request(method, path, body, **options)

    monkeypatch.setattr(millpond_server._connection, "request", refuse)


def states(handle):
    return {step.name: step.state for step in handle.steps() if step.kind != "signal"}


def test_a_retry_gets_stored_results_until_they_are_discarded(local, drain):
    keys, results = [], []

    def charge(name):
        keys.append(current_step().idempotency_key)
        assert len(keys) > 1
        return {"z": (name, 1.0), "a": 2**70}

    @local.task(retry_limit=2, **AT_ONCE)
    def pay():
        for name in "xab":
            with suppress(AssertionError):
                results.append(repr(current_job().step("charge", charge, name=name)))
        raise KeyError

    handle = pay.enqueue()
    drain()
    assert results == [repr({"z": [name, 1.0], "a": 2**70}) for name in "ababab"]
    scope = handle.get().raw.get("step_scope", handle.id)
    assert keys == [hashlib.sha256(f"{scope}/{count}/charge".encode()).hexdigest()[:32] for count in (1, 2, 3)]
    assert handle.retry() and drain() and len(keys) == 3
    assert handle.retry(discard_steps=True) and drain() and len(set(keys)) == 6
    assert local.job_queue("default").retry_jobs(handle, discard_steps=True) and handle.steps() == []


@pytest.mark.parametrize("error", [ValueError, asyncio.CancelledError])
def test_on_an_older_server_a_name_that_is_repeated_after_an_error_fails_the_attempt(older_server, local, drain, error):
    calls, caught = [], []

    async def pay(item):
        calls.append((item, current_step().idempotency_key))
        if len(calls) == 2:
            raise error("busy")
        return item

    @local.task(**AT_ONCE)
    async def pay_all():
        paid = []
        for item in "abc":
            try:
                paid.append(await current_job().astep("pay", pay, item))
            except (error, MillpondError) as each:
                caught.append(each)
        return paid

    handle = pay_all.enqueue()
    drain()
    assert handle.result(0) == [*"abc"] and handle.get().retry_count == 1
    assert [item for item, _ in calls] == [*"abbc"] and len({key for _, key in calls}) == 3
    assert "busy); give each item its own name" in str(caught[1]) and caught[1].__cause__ is caught[0]


def test_an_error_spares_started_steps_of_its_name_and_wins_if_it_is_passed_on(older_server, local, drain):
    @local.task(retry_limit=0)
    async def pay():
        job = current_job()
        error, _ = await asyncio.gather(*(job.astep("pay", int, each) for each in "x2"), return_exceptions=True)
        with suppress(MillpondError):
            await job.astep("pay", int, "3")
        raise error

    handle = pay.enqueue()
    assert [job.output["name"] for job in drain()] == ["ValueError"]
    assert [(step.occurrence, step.result) for step in handle.steps()] == [(2, 2)]


def test_on_an_older_server_new_calls_fail_by_name_and_others_work(older_server, local, drain, millpond_server):
    @local.task
    def retried():
        current_job().using(retries=1).step("parse", int, "x")

    @local.task
    def raced():
        current_job().step("act", str, current_job().receive_first_signal(["yes", "no"]).key)

    @local.task(typed=True)
    def released(day: date):
        job = current_job()
        return job.step("year", lambda: day.year) + job.wait_for_signal("go", timeout=HOUR, type=date).day

    handles = retried.enqueue(), raced.enqueue(), released.enqueue(date(2020, 1, 1))
    handles[1].send_signal("no")
    drain()
    assert "`retries` needs a newer" in failure(handles[0])["message"]
    assert "lost a race, needs a newer" in failure(handles[1])["message"]
    millpond_server.time_out_wait(handles[2])
    assert drain() and handles[2].retry() and handles[2].send_signal("go", "2027-01-02") and drain()
    assert handles[2].result(0) == 2022


@pytest.mark.parametrize("is_older", [False, True])
def test_a_thread_that_a_suspension_leaves_behind_runs_again_or_is_logged(request, local, drain, is_older):
    if is_older:
        request.getfixturevalue("older_server")
    suspended = threading.Event()

    @local.task
    def approve():
        job = current_job()
        with ThreadPoolExecutor() as pool:
            pool.submit(lambda: suspended.wait() and job.step("mail", handle.send_signal, "ok", 7))
            try:
                return job.receive_signal("ok")
            finally:
                suspended.set()

    handle = approve.enqueue()
    drain()
    if is_older:
        assert "already suspended" in handle.get().logs[0] and states(handle) == {"ok": "pending"}
    else:
        assert handle.result(0) == 7 and ran_once(handle)


def test_signals_precede_their_waits_and_have_types(local, drain):
    def next_day(day) -> date:
        return day + timedelta(1)

    @local.task(typed=True)
    def plan():
        job = current_job()
        return [job.step("next", next_day, job.wait_for_signal("day", type=date)).day for _ in range(2)]

    handle, invalid = plan.enqueue(), plan.enqueue()
    assert [handle.send_signal("day", "2027-01-01", idempotency_key="k") for _ in range(2)] == [True, False]
    invalid.send_signal("day", "soon")
    drain()
    assert "signal 'day': data is 'soon'" in failure(invalid)["message"]
    asyncio.run(handle.asend_signal("day", "2027-01-05"))
    drain()
    assert handle.result(0) == [2, 6]


def test_a_caught_sleep_suspends_and_a_deploy_adds_a_step(local, drain, millpond_server, caplog):
    names, ran, events = ["old"], [], []

    def swallow(job):
        yield
        return "swallowed"

    @local.task(retry_limit=0)
    def nap():
        job = current_job()
        for name in names:
            job.step(name, ran.append, name)
        job.sleep("past", datetime(2020, 1, 1, tzinfo=UTC))
        with suppress(BaseException):
            job.sleep("nap", timedelta(hours=1))
        with suppress(BaseException):
            job.step("after", ran.append, "after")

    local.use(attempt=swallow)
    for event in ("completed", "retried", "failed"):
        local.on(event, events.append)
    handle = nap.enqueue()
    drain()
    millpond_server.run_deferred()
    assert (drain(), ran, events, caplog.text) == ([], ["old"], [], "")
    with pytest.raises(MillpondError, match="up to its wait"):
        millpond_server.time_out_wait(handle, timeout=0)
    names.insert(0, "new")
    millpond_server.skip_sleep(handle, "nap")
    drain()
    assert ran_once(handle) and ran == ["old", "new", "after"]


def test_a_wait_times_out_or_is_cancelled(local, drain, millpond_server):
    @local.task
    def approve(catches):
        with suppress(SignalTimeoutError if catches else KeyError):
            return current_job().wait_for_signal("approval", timeout=HOUR)
        return "late"

    caught, uncaught, cancelled = map(approve.enqueue, [True, False, False])
    drain()
    assert cancelled.cancel()
    assert pytest.raises(MillpondError, cancelled.send_signal, "approval").value.code == "invalid_state"
    for handle in (caught, uncaught):
        millpond_server.time_out_wait(handle)
        handle.send_signal("approval", "after the timeout")
    assert sorted(job.state for job in drain()) == ["completed", "failed"]
    assert caught.result(0) == "late" and failure(uncaught)["name"].endswith("SignalTimeoutError")


async def in_group(*branches):
    async with asyncio.TaskGroup() as group:
        for branch in branches:
            group.create_task(branch)


async def in_turn(*branches):
    for task in [asyncio.create_task(branch) for branch in branches]:
        await task


@pytest.mark.parametrize("together", [in_turn, in_group])
@pytest.mark.parametrize(("inline", "times_out"), [(False, False), (False, True), (True, False)])
def test_a_retry_repeats_only_the_wait_that_failed_the_job(request, together, inline, times_out):
    # A test server turns inline mode off.
    ran, work = [], (lambda: None) if inline else request.getfixturevalue("drain")
    with Millpond(inline=inline) as app:

        @app.task(retry_limit=0)
        async def approve():
            job = current_job()
            await job.astep("pay", ran.append, "pay")
            with suppress(SignalTimeoutError):
                await job.await_for_signal("caught", timeout=0)
            await together(job.await_for_signal("go", timeout=HOUR, type=int))

        handle = approve.enqueue()
        work()
        if times_out:
            request.getfixturevalue("millpond_server").time_out_wait(handle)
        else:
            handle.send_signal("go", "no number")
        work()
        assert failure(handle) and handle.retry()
        work()
        assert states(handle)["go"] == "pending"
        handle.send_signal("go", 7)
        work()
        assert handle.result(0) is None and ran == ["pay"]
        assert [(step.name, step.superseded, step.result) for step in handle.steps() if step.kind == "wait"] == [
            ("caught", False, None),
            ("go", True, None if times_out else "no number"),
            ("go", False, 7),
        ]


@pytest.mark.parametrize("together", [asyncio.gather, in_group, in_turn])
def test_parallel_branches_go_as_far_as_they_can(local, drain, millpond_server, caplog, together):
    ran = []

    async def work(job):
        await job.astep("slow", asyncio.to_thread, eventually, lambda: len(handle.steps()) == 2)
        await job.astep("next", ran.append, "next")

    async def approve(job):
        await job.astep("approved", ran.append, await job.await_for_signal("go"))

    @local.task
    async def branch():
        job = current_job()
        await together(job.asleep("nap", HOUR), approve(job), work(job))

    handle = branch.enqueue()
    drain()
    assert states(handle) == {"nap": "pending", "go": "pending", "slow": "completed", "next": "completed"}
    handle.send_signal("go", "yes")
    drain()
    assert ran == ["next", "yes"]
    millpond_server.skip_sleep(handle)
    drain()
    gc.collect()
    assert ran_once(handle) and ran == ["next", "yes"] and not caplog.text


def test_a_parallel_failure_counts_and_steps_in_flight_are_stored(local, drain):
    @local.task(retry_limit=0)
    async def coroutines():
        job, ended = current_job(), asyncio.Event()
        try:
            await asyncio.gather(job.astep("slow", ended.wait), job.asleep("nap", HOUR), job.astep("bad", int, "x"))
        finally:
            ended.set()

    @local.task(retry_limit=0)
    def threads():
        job, begun = current_job(), threading.Event()

        def bad():
            begun.set()
            eventually(threads.job(job.id).steps)
            raise ValueError

        with ThreadPoolExecutor() as pool:
            failing = pool.submit(job.step, "bad", bad)
            begun.wait()
            pool.submit(job.sleep, "nap", HOUR)
        failing.result()

    handles = coroutines.enqueue(), threads.enqueue()
    assert [job.output["name"] for job in drain()] == ["ValueError"] * 2
    assert states(handles[0])["slow"] == "completed"


MISUSES = {
    "step 'a' ran, but its result must be JSON": lambda job: len(job.step("a", set, [1])),
    "step 'a' ran, but its result is <generator": lambda job: job.step("a", lambda: (yield)),
    "retries is -1": lambda job: job.using(retries=-1),
    "time is 1800000000": lambda job: job.sleep_until("a", 1_800_000_000),
    "names is 'yes'": lambda job: job.receive_first_signal("yes"),
    "step 'a' ran, but its result has 1048578 bytes": lambda job: job.step("a", lambda: "x" * 2**20),
    "expected printable text of 1 to 255 bytes": lambda job: job.step("é" * 128, int),
    "'b' is inside the step 'a'": lambda job: job.step("a", job.sleep, "b", 1),
    "step 'a': function is 1": lambda job: job.step("a", 1),
    "use `await job.astep()`": lambda job: job.step("a", asyncio.sleep, 0),
    "sleep 'a': duration is '1h'": lambda job: job.sleep("a", "1h"),
    "embargo": lambda job: job.sleep("embargo", HOUR),
}


def test_misuse_fails_the_job_for_good_even_if_it_is_caught(local, drain):
    # The server refuses sleeps under this policy.
    local.declare_queue("default", policy="short")

    @local.task
    def misuse(message):
        while True:
            with suppress(Exception):
                MISUSES[message](current_job())

    @local.task
    async def block(message):
        current_job().sleep("a", 1)

    for task, message in [*((misuse, each) for each in MISUSES), (block, "use `await job.asleep()`")]:
        task.enqueue(message)
        [job] = drain()
        assert job.state == "failed" and message in job.output["message"]


def test_no_step_starts_after_the_lease_has_ended(local, drain):
    ran = []

    @local.task
    def cancelled():
        with suppress(BaseException):
            current_job().step("cancel", handle.cancel)
        current_job().step("next", ran.append, 1)

    handle = cancelled.enqueue()
    assert [job.state for job in drain()] == ["cancelled"]
    assert ran == handle.steps() == []


def test_an_inline_job_continues_in_the_call_that_signals_it():
    ran = []
    with Millpond(inline=True) as app:

        @app.task
        def publish():
            job = current_job()
            job.step("write", ran.append, "write")
            assert job.retry_count == 1
            job.sleep("embargo", HOUR)
            return [job.wait_for_signal("go", timeout=HOUR) for _ in range(2)]

        @app.task
        def report():
            return current_job().parent_outputs()

        flow = app.flow()
        handle = flow.add("publish", publish.prepare())
        child = flow.add("report", report.prepare(), depends_on=[handle])
        flow.enqueue()
        assert states(handle) == {"write": "completed", "embargo": "completed", "go": "pending"}
        for data in (1, 2):
            handle.send_signal("go", data)
        assert (child.result(0), ran) == ({"publish": [1, 2]}, ["write"])


STEPPED = """
    @app.task
    def stepped(name):
        job = current_job()
        job.step("first", record, f"{name}-step")
        record(name)
        while not Path(f"{name}.open").exists():
            time.sleep(0.02)
        job.sleep("nap", 0.05)
        return job.wait_for_signal("go")
"""


def send_stepped(app, name):
    return app.job_queue("default").send({"task": "tasks.stepped", "args": [name]})


def test_a_worker_repeats_lost_requests_and_makes_no_extra_ones(proxy, load_tasks, worker):
    tasks = load_tasks(url=proxy.url)
    extend_tasks(STEPPED)
    worker("--concurrency", "1")
    assert tasks.add.enqueue(1, 2).result(WAIT) == 3
    assert not [path for path in proxy.paths if "step" in path]

    proxy.lose_once(":step")
    handle = send_stepped(tasks.app, "a")
    started("a")
    assert [path for path in proxy.paths if "step" in path] == ["/v1/jobQueues/default:step"] * 2
    finish("a")
    eventually(lambda: handle.get().raw.get("waiting_for", {}).get("name") == "go")
    assert tasks.add.enqueue(1, 2).result(WAIT) == 3
    lost = proxy.lose_once(":signal")
    assert handle.send_signal("go", 7) and lost
    assert handle.result(WAIT) == 7 and ran_once(handle) and len(runs("a-step")) == 1
    assert [step.kind for step in handle.steps()] == ["run", "sleep", "wait", "signal"]

    older = 404, json.dumps({"code": "not_found", "effect": "none"}).encode()
    proxy.before = lambda path, _: path.endswith(":step") and older
    assert "upgrade it" in failure(send_stepped(tasks.app, "b"))["message"]


def test_an_error_of_the_store_fails_the_attempt_even_if_it_is_caught(proxy, load_tasks, worker):
    tasks = load_tasks(url=proxy.url)
    extend_tasks("""
        @app.task
        def stepped(name):
            try:
                return current_job().step(name, lambda: current_job().retry_count)
            except BaseException:
                return "caught"
    """)
    replies = [(507, json.dumps({"code": "storage_full", "effect": "none"}).encode())]
    proxy.before = lambda path, _: path.endswith(":step") and replies and replies.pop()
    worker()
    assert send_stepped(tasks.app, "a").result(WAIT) == 1


def test_a_coroutine_stores_its_step_after_a_server_restart(server, tasks, worker):
    extend_tasks("""
        async def held():
            record("held")
            while not Path("held.open").exists():
                await asyncio.sleep(0.02)
            record("returned")
            return 1

        @app.task
        async def stepped(name):
            job = current_job()
            return await asyncio.gather(job.astep(name, held), job.await_for_signal("go"))
    """)
    worker()
    handle = send_stepped(tasks.app, "a")
    started("held")
    server.kill()
    finish("held")
    started("returned")
    server.start()
    eventually(lambda: "waiting_for" in handle.get().raw)
    handle.send_signal("go", 2)
    assert handle.result(WAIT) == [1, 2] and ran_once(handle) and len(runs("held")) == 1


def test_jobs_that_shared_a_crashed_process_keep_their_steps(tasks, worker):
    extend_tasks(STEPPED)
    handles = {name: send_stepped(tasks.app, name) for name in "ab"}
    worker()
    [process] = set(map(started, handles))
    os.kill(process, signal.SIGKILL)
    for name, handle in handles.items():
        finish(name)
        handle.send_signal("go")
    for name, handle in handles.items():
        assert ran_once(handle) and len(runs(f"{name}-step")) == 1


@pytest.mark.parametrize("concurrency", ["1", "8"])
def test_a_stopping_worker_releases_its_job_between_steps(tasks, worker, concurrency):
    extend_tasks("""
        from millpond._context import current_run

        def pay(name):
            record(name)
            while name == "a" and not current_run().attempt.is_stopping:
                time.sleep(0.02)

        @app.task
        def stepped(names):
            for name in names:
                current_job().step(name, pay, name)
    """)
    first = worker("--concurrency", concurrency, "--shutdown-timeout", "3600")
    handle = send_stepped(tasks.app, "ab")
    started("a")
    first.terminate()
    assert first.wait(WAIT) == 0 and states(handle) == {"a": "completed"} and not runs("b")
    worker()
    assert ran_once(handle) and len(runs("a")) == len(runs("b")) == 1


def test_a_stopping_worker_lets_a_transaction_around_steps_commit(tasks, worker):
    extend_tasks("""
        import sqlite3
        from millpond._context import current_run

        def pay(database, name):
            database.execute("insert into paid values (?)", [name])
            record(name)
            while not current_run().attempt.is_stopping:
                time.sleep(0.02)

        @app.task
        def stepped(names):
            with sqlite3.connect("shop.db") as database:
                database.execute("create table if not exists paid (name)")
                for name in names:
                    current_job().step(name, pay, database, name)
            return current_job().step("count", lambda: len(database.execute("select * from paid").fetchall()))
    """)
    first = worker("--shutdown-timeout", "3600")
    handle = send_stepped(tasks.app, "ab")
    started("a")
    first.terminate()
    assert first.wait(WAIT) == 0 and list(states(handle)) == ["a", "b"]
    worker()
    assert handle.result(WAIT) == 2


def test_a_branch_that_outlives_its_suspended_task_wakes_the_job(tasks, worker):
    extend_tasks("""
        async def ask(job):
            while not Path("query.open").exists():
                await asyncio.sleep(0.02)
            await job.astep("ask", stepped.job(job.id).asend_signal, "answer", 7)

        @app.task
        async def stepped(name):
            asking = asyncio.create_task(ask(current_job()))
            return await current_job().areceive_signal("answer")
    """)
    worker()
    handle = send_stepped(tasks.app, "a")
    eventually(lambda: "waiting_for" in handle.get().raw)
    finish("query")
    assert handle.result(WAIT) == 7 and ran_once(handle)


@pytest.mark.parametrize("is_older", [False, True])
def test_only_a_newer_server_is_asked_to_resume_a_job_with_a_working_branch(request, local, drain, is_older):
    if is_older:
        request.getfixturevalue("older_server")

    @local.task
    async def approve():
        branch = asyncio.create_task(asyncio.sleep(HOUR))
        await current_job().areceive_signal("go")
        await branch

    handle = approve.enqueue()
    drain()
    start = datetime.fromisoformat(handle.get().raw["start_at"])
    assert (start > datetime.now(UTC) + timedelta(hours=1)) == is_older
