"""The check of waiting jobs. `test_generated_steps.py` compares its findings with real runs."""

import asyncio
import json
import subprocess
import sys
import textwrap
import threading
from pathlib import Path

import psycopg
import pytest
from sample_codec import Scrambler
from support import WAIT, SecuredServer, eventually

from millpond import (
    CheckProblem,
    Millpond,
    MillpondError,
    RetryAfterError,
    SnoozeError,
    TerminalError,
    current_workflow,
)
from millpond._operation import run
from millpond._tasks.execution import FETCH_FIELDS, Execution, settle_request


def work(app, queue="default"):
    """Runs each ready job once."""
    post = app._client.connection.request
    body = FETCH_FIELDS | app._registry.fetch_fields(queue) | {"max_jobs": 100}
    for job in run(post("POST", f"/jobQueues/{queue}:fetch", body))["jobs"]:
        execution = Execution(app._registry, job, lambda *_: None)
        execution.run()
        fields = {"id": job["id"], "lease_generation": job["lease_generation"]} | execution.settlement.fields
        run(post("POST", *settle_request(queue, execution.settlement.verb, [fields])))


def pay_and_wait(*_):
    current_workflow().step("pay", int)
    current_workflow().receive_signal("go")


def start(app, *names, **options):
    """Returns a waiting job of each workflow."""
    tasks = {name: app.workflow(name=name, **options)(pay_and_wait) for name in names}
    handles = [tasks[name].enqueue(name) for name in names]
    work(app, options.get("queue", "default"))
    return handles


def found(report):
    return sorted((each.workflow, each.kind, each.step, each.count) for each in report.problems)


@pytest.fixture
def release(proxy):
    """The next release. Afterwards, it must have sent nothing but reads."""
    writes = []
    proxy.before = lambda path, body: writes.append(path) if body and not path.endswith(":sampleWaiting") else None
    with Millpond(url=proxy.url) as release:
        yield release
    assert writes == []


def test_problems_are_grouped_by_workflow_kind_and_step(app, release):
    names = ["same", "typed", "gone", "demoted", "twice", "raising", "checkout", "checkout"]
    handles = start(app, *names) + start(app, "lower", version=2) + start(app, "moved", queue="old")
    for name in ("same", "lower", "moved"):
        release.workflow(name=name)(pay_and_wait)
    release.task(name="demoted")(pay_and_wait)
    release.workflow(name="twice")(lambda _: [current_workflow().step("pay", pytest.fail) for _ in range(2)])
    release.workflow(name="raising")(lambda _: 1 / 0)

    @release.workflow(name="typed", typed=True)
    def typed(amount: int):
        pay_and_wait()

    @release.workflow(name="checkout")
    async def checkout(_):
        await current_workflow().astep("charge", pytest.fail)

    before = [(handle.get(), handle.steps()) for handle in handles]
    report = release.check_waiting_jobs()
    assert found(report) == [
        ("checkout", "departure", "pay", 2),
        ("demoted", "undeclared", None, 1),
        ("gone", "undeclared", None, 1),
        ("lower", "undeclared", None, 1),
        ("moved", "undeclared", None, 1),
        ("raising", "departure", "pay", 1),
        ("twice", "refused", "pay", 1),
        ("typed", "input", None, 1),
    ]
    message = 'checkout: 2 jobs stored "pay", which this code never asks for'
    ids = [handle.id for handle in handles[6:8]]
    assert report.problems[0] == CheckProblem("checkout", "default", "departure", "pay", 2, ids, message)
    messages = {each.workflow: each.message for each in report.problems}
    for name, text in [("gone", "pass queues"), ("demoted", "as a task"), ("raising", "raised ZeroDivisionError")]:
        assert text in messages[name]
    assert (report.checked, report.waiting) == (10, 10)
    assert report.sampling.startswith("Sampled 10 of 10 waiting jobs, in turns, from 9 of 9 workflows")
    assert [(handle.get(), handle.steps()) for handle in handles] == before
    assert found(asyncio.run(release.acheck_waiting_jobs(queues=["old"]))) == [("moved", "undeclared", None, 1)]
    assert release.check_waiting_jobs(sample=3).checked == 3


def test_refusals_at_different_steps_are_separate_problems(app, release):
    def store(name):
        current_workflow().step(name, int)
        current_workflow().receive_signal("go")

    order = app.workflow(name="order")(store)
    order.enqueue("pay"), order.enqueue("pack")
    work(app)
    release.workflow(name="order")(lambda name: [current_workflow().step(name, pytest.fail) for _ in range(2)])
    assert found(release.check_waiting_jobs()) == [("order", "refused", "pack", 1), ("order", "refused", "pay", 1)]


def test_an_error_of_the_code_after_the_stored_steps_is_a_problem(app, release):
    handles = start(app, "checkout", "checkout", "grouped", "purging")

    async def fail():
        raise KeyError("days")

    async def purge():
        await release.job_queue("default").apurge(["created"])

    async def beside_the_wait(name):
        job = current_workflow()
        await job.astep("pay", pytest.fail)
        await asyncio.gather(job.areceive_signal("go"), purge() if name == "purging" else fail())

    release.workflow(name="checkout")(beside_the_wait)
    release.workflow(name="purging")(beside_the_wait)

    @release.workflow(name="grouped")
    async def grouped(_):
        await current_workflow().astep("pay", pytest.fail)
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())
            await current_workflow().areceive_signal("go")

    report = release.check_waiting_jobs()
    assert found(report) == [
        ("checkout", "error", None, 2),
        ("grouped", "error", None, 1),
        ("purging", "unreadable", None, 1),
    ]
    message = "checkout: 2 jobs would fail, because the code raises (KeyError: 'days')"
    ids = [handle.id for handle in handles[:2]]
    assert report.problems[0] == CheckProblem("checkout", "default", "error", None, 2, ids, message)


def test_a_stored_failure_or_a_chosen_outcome_is_no_error_of_the_code(app, release):
    def declare(app, error_of=None):
        async def end(stored):
            if error_of:
                raise error_of(stored)

        @app.workflow(name="order", retry_limit=0)
        async def order():
            job = current_workflow()
            [stored] = await asyncio.gather(job.astep("pay", lambda: 1 / 0), return_exceptions=True)
            await job.astep("refund", int)
            await asyncio.gather(job.areceive_signal("go"), end(stored))

        return order

    def chained(cause=None, context=None):
        error = KeyError()
        error.__cause__, error.__context__ = cause, context
        return error

    def check(error_of):
        release._registry.tasks.clear()
        declare(release, error_of)
        return [each.kind for each in release.check_waiting_jobs().problems]

    declare(app).enqueue()
    work(app)
    assert check(lambda stored: stored) == []
    assert check(lambda stored: ExceptionGroup("", [stored])) == []
    assert check(lambda stored: chained(cause=stored)) == []
    assert check(lambda stored: chained(cause=ValueError(), context=chained(context=stored))) == []
    assert check(lambda _: ExceptionGroup("", [TerminalError()])) == []
    assert check(lambda _: RetryAfterError("later", delay=1)) == []
    assert check(lambda _: ZeroDivisionError("division by zero")) == ["error"]

    def snooze(stored):
        raise SnoozeError(1) from stored

    assert check(snooze) == ["refused"]


def test_an_error_of_the_code_hides_values_under_a_codec(server):
    with Millpond(url=server.url, codec=Scrambler()) as app, Millpond(url=server.url, codec=Scrambler()) as release:
        start(app, "order")

        @release.workflow(name="order")
        async def order(_):
            async def fail():
                RetryAfterError("later", delay="private")

            await current_workflow().astep("pay", pytest.fail)
            await asyncio.gather(current_workflow().areceive_signal("go"), fail())

        [problem] = release.check_waiting_jobs().problems
    assert problem.kind == "error" and "delay has an invalid value" in problem.message


@pytest.mark.parametrize("is_before_steps", [False, True])
@pytest.mark.parametrize("codec", [None, Scrambler()])
def test_a_codec_hides_the_message_of_the_applications_error(server, codec, is_before_steps):
    with Millpond(url=server.url, codec=codec) as app, Millpond(url=server.url, codec=codec) as release:
        start(app, "order")

        @release.workflow(name="order")
        async def order(name):
            async def fail():
                raise ValueError(f"private {name}")

            if is_before_steps:
                await fail()
            await current_workflow().astep("pay", pytest.fail)
            await asyncio.gather(current_workflow().areceive_signal("go"), fail())

        [problem] = release.check_waiting_jobs().problems
    assert "ValueError" in problem.message and ("private" in problem.message) == (codec is None)


def test_the_error_of_a_job_that_waits_for_a_retry_is_no_problem(app, release):
    def order(step="pay"):
        current_workflow().step(step, int)
        raise OSError("the database is down")

    handle = app.workflow(name="order", retry_delay=3600)(order).enqueue()
    work(app)
    assert handle.get().state == "retry"
    report = app.check_waiting_jobs()
    assert (report.checked, report.problems) == (1, [])
    release.workflow(name="order")(lambda: order("charge"))
    assert found(release.check_waiting_jobs()) == [("order", "departure", "pay", 1)]


@pytest.mark.parametrize("wrap", [lambda error: error, lambda error: ExceptionGroup("several", [error])])
def test_another_error_of_a_job_that_waits_for_a_retry_is_a_problem(app, release, wrap):
    errors = [OSError("token=a"), OSError("token=b"), OSError("other"), ValueError("token=a")]

    def order():
        current_workflow().step("pay", int)
        raise wrap(errors.pop(0))

    app.workflow(name="order", retry_delay=3600)(order).enqueue()
    work(app)
    release.workflow(name="order")(order)
    # The first differs only in a credential, which is not stored.
    assert [len(release.check_waiting_jobs().problems) for _ in range(3)] == [0, 1, 1]


@pytest.mark.parametrize("history", ["no failure", "failed step", "failed attempt", "manual retry", "key_strict_fifo"])
def test_an_error_is_a_problem_for_a_waiting_or_signalled_job_after_any_history(app, release, history):
    failures = {history: TerminalError("blip") if history == "manual retry" else OSError("blip")}
    policy = history if history == "key_strict_fifo" else "standard"

    def fail_once_in(place):
        if place in failures:
            raise failures.pop(place)

    def declare(app, bug=None):
        async def reserve():
            fail_once_in("failed step")

        async def beside_the_wait():
            if bug:
                raise bug

        @app.workflow(name="order", queue="orders", policy=policy, retry_delay=0, retry_backoff=False)
        async def order():
            await current_workflow().astep("reserve", reserve)
            fail_once_in("failed attempt"), fail_once_in("manual retry")
            await asyncio.gather(current_workflow().areceive_signal("paid"), beside_the_wait())

        return order

    def kinds_with(bug):
        release._registry.tasks.clear()
        declare(release, bug)
        return [each.kind for each in release.check_waiting_jobs().problems]

    handle = declare(app).using(singleton_key="key").enqueue()
    work(app, "orders")
    if history == "manual retry":
        handle.retry()
    eventually(lambda: work(app, "orders") or handle.get().status == "waiting")
    assert kinds_with(None) == []
    # The job has got past the error that it has stored.
    assert kinds_with(OSError("blip")) == ["error"]
    handle.send_signal("paid")
    assert kinds_with(KeyError("total")) == ["error"]


def test_stored_children_signals_and_results_are_compared(app, release):
    def declare(app, child="a", signal=int, result=int):
        @app.workflow(name="order", typed=True)
        async def order(tags: list[str]):
            job = current_workflow()
            await job.using(result_type=result).astep("total", int)
            await job.areceive_signal("go", type=signal)
            await job.acall_all("pack", [app.job_queue("children").prepare(child)] * 2)
            await job.areceive_signal("end", type=int)

        return order

    handle = declare(app).enqueue([])
    handle.send_signal("go", 1)
    work(app)
    children = app.job_queue("children")
    children.complete(children.fetch(2))
    eventually(lambda: work(app) or handle.steps()[-1].name == "end")
    handle.send_signal("end", "unfit")
    for change, step in [({}, None), ({"child": "b"}, "pack"), ({"signal": list}, "go"), ({"result": list}, "total")]:
        release._registry.tasks.clear()
        declare(release, **change)
        assert found(release.check_waiting_jobs()) == ([("order", "departure", step, 1)] if step else [])


def test_writes_outside_steps_reach_neither_the_server_nor_a_transaction(app, release, database):
    handles = start(app, "blocking", "awaiting", "signalled", "completing", "purging")
    handles[2].send_signal("go")
    child = release.task(name="child")(lambda: None)
    reached = []

    def write():
        job = current_workflow()
        job.log("line"), job.progress(1), job.emit("chunk")
        child.enqueue(), release.publish("event"), release.queue("plain").send(1)
        release.send_batch([child.prepare()], final=child.prepare())
        own = release.job_queue(job.queue).job(job.id)
        own.send_signal("go"), own.cancel()
        with psycopg.connect(database) as connection:
            child.using(connection=connection).enqueue()
            assert connection.info.transaction_status == psycopg.pq.TransactionStatus.IDLE
        reached.append(own.get().state)

    @release.workflow(name="blocking")
    def blocking(_):
        write()
        try:
            pay_and_wait()
        finally:
            write()

    @release.workflow(name="awaiting")
    async def awaiting(_):
        await child.aenqueue()
        await asyncio.get_running_loop().run_in_executor(None, child.enqueue)
        await current_workflow().astep("pay", pytest.fail)
        try:
            await current_workflow().areceive_signal("go")
        finally:
            await asyncio.to_thread(write)

    @release.workflow(name="signalled")
    def signalled(_):
        pay_and_wait()
        reached.append("code that no run has reached")

    @release.workflow(name="completing")
    def completing(_):
        current_workflow().step("pay", pytest.fail)
        with psycopg.connect(database) as connection:
            current_workflow().complete(connection=connection)
            reached.append("the commit")

    @release.workflow(name="purging")
    def purging(_):
        release.job_queue("default").purge(["created"])

    report = release.check_waiting_jobs()
    assert found(report) == [("completing", "departure", "go", 1), ("purging", "unreadable", None, 1)]
    assert any("sends no POST /jobQueues/default:purge" in each.message for each in report.problems)
    assert reached == ["created"] * 3


def test_a_job_that_has_ended_or_started_meanwhile_is_no_problem(app, release, proxy):
    cancelled, deleted, started, late = start(app, "a", "b", "c", "late")
    queue = app.job_queue("default")

    def after(path, _):
        if path.endswith(":sampleWaiting"):
            cancelled.cancel(), queue.delete_jobs(deleted), started.send_signal("go")
            body = app._registry.fetch_fields("default")
            assert run(app._client.connection.request("POST", "/jobQueues/default:fetch", body))["jobs"]
        elif path.endswith(f"{late.id}/steps"):
            late.cancel()

    proxy.after = after
    release.workflow(name="late")(lambda _: None)
    report = release.check_waiting_jobs()
    assert (report.checked, report.waiting, report.problems) == (1, 4, [])


def test_slow_branches_are_awaited_side_by_side(app, release):
    count = 12
    start(app, *["slow"] * count)
    barrier = asyncio.Barrier(count)

    @release.workflow(name="slow")
    async def slow(_):
        await barrier.wait()
        await current_workflow().astep("pay", pytest.fail)
        await current_workflow().areceive_signal("go")

    assert release.check_waiting_jobs().problems == []


def test_a_viewer_can_check_with_the_codec_and_an_unreadable_job_is_a_problem():
    server = SecuredServer("--data-dir", "data")

    def check(codec, **key):
        with Millpond(url=server.url, api_key=server.create_key(role="viewer", **key), codec=codec) as release:
            release.workflow(name="order")(pay_and_wait)
            return [(each.kind, each.message) for each in release.check_waiting_jobs().problems]

    try:
        with Millpond(url=server.url, api_key=server.ADMIN_KEY, codec=Scrambler()) as app:
            start(app, "order")
        assert check(Scrambler()) == []
        for codec, key, text in [(Scrambler("other"), {}, "cannot decode"), (None, {"no_payloads": True}, "hides")]:
            [(kind, message)] = check(codec, **key)
            assert kind == "unreadable" and text in message
    finally:
        server.kill()


def test_an_outage_is_no_problem_of_the_release(app, release, monkeypatch):
    def read(_):
        raise MillpondError("unreachable", "connection refused", retryable=True)

    start(app, "same")
    monkeypatch.setattr("millpond._check.replays._Replay._read", read)
    with pytest.raises(MillpondError, match="connection refused"):
        release.check_waiting_jobs()


def test_it_starts_no_server_and_refuses_bad_options(app, release, proxy):
    with Millpond(data_dir="store") as attached, pytest.raises(MillpondError, match="needs a running server"):
        attached.check_waiting_jobs()
    assert not Path("store").exists()
    with Millpond(inline=True) as inline, pytest.raises(MillpondError, match="inline=True"):
        inline.check_waiting_jobs()
    for name, values in [("sample", [0, 1001, True, "5"]), ("queues", ["default", [], [1]])]:
        for value in values:
            with pytest.raises(MillpondError, match=f"^{name} is"):
                app.check_waiting_jobs(**{name: value})
    assert app.check_waiting_jobs(queues=["missing"]).sampling.endswith("These queues do not exist: missing.")
    proxy.before = lambda *_: (404, b'{"code": "not_found", "effect": "none"}')
    with pytest.raises(MillpondError, match="0.6.0 or later"):
        release.check_waiting_jobs()


def test_a_workflow_that_blocks_is_reported_and_cannot_write_later(app, release, monkeypatch):
    start(app, "stuck")
    unblocked = threading.Event()
    sent = []

    @release.workflow(name="stuck")
    def stuck(_):
        monkeypatch.setattr("millpond._check.replays._TIMEOUT", 0)
        unblocked.wait(WAIT)
        sent.append(release.job_queue("late").send())

    [problem] = release.check_waiting_jobs().problems
    assert (problem.kind, "in time" in problem.message) == ("unreadable", True)
    unblocked.set()
    eventually(lambda: sent)


RELEASE = """
    import asyncio, os, threading
    from concurrent.futures import ThreadPoolExecutor
    from millpond import Millpond, _check_command, current_workflow
    from millpond._check import replays

    app = Millpond()
    app.job_queue("at-import").send()
    print("noise")

    @app.workflow(name="order")
    def order(_):
        with ThreadPoolExecutor() as pool:
            pool.submit(app.job_queue("from-thread").send).result()
        current_workflow().step(os.environ["STEP"], int)
        current_workflow().receive_signal("go")

    @app.workflow(name="stuck", queue="stuck")
    async def stuck(_):
        ThreadPoolExecutor().submit(threading.Event().wait)
        replays._TIMEOUT = replays._CLOSE_WAIT = _check_command._EXIT_WAIT = 0
        threading.Event().wait()
"""


def test_the_command_exits_with_1_for_a_problem_and_with_2_if_it_cannot_check(app, server, monkeypatch):
    [order] = start(app, "order")
    start(app, "stuck", queue="stuck")
    Path("tasks.py").write_text(textwrap.dedent(RELEASE))
    monkeypatch.setenv("MILLPOND_URL", server.url)

    def check(step, *flags):
        monkeypatch.setenv("STEP", step)
        command = [sys.executable, "-m", "millpond", "check-waiting", "tasks:app", *flags]
        return subprocess.run(command, capture_output=True, text=True, timeout=WAIT, check=False)

    sound = check("pay", "--queue", "default", "--json")
    assert (sound.returncode, json.loads(sound.stdout)["problems"], sound.stderr) == (0, [], "noise\n")
    renamed = check("charge", "--queue", "default")
    assert renamed.returncode == 1 and f"never asks for\n  in default: {order.id}\nSampled 1 of 1" in renamed.stdout
    blocked = check("pay", "--queue", "stuck", "--json")
    assert (blocked.returncode, json.loads(blocked.stdout)["problems"][0]["kind"]) == (1, "unreadable")
    refused = check("pay", "--sample", "0")
    assert refused.returncode == 2 and "millpond: sample is 0, expected an integer from 1 to 1000" in refused.stderr
    assert sorted(queue.name for queue in app.job_queues()) == ["default", "stuck"]
