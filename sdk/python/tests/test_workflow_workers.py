"""Workflows in real workers: the ways in which a run ends, rolling deploys, and an older server."""

import runpy
import signal
from types import SimpleNamespace

import pytest
from support import (
    WAIT,
    eventually,
    extend_tasks,
    failure,
    finish,
    movable_clock,
    patch_worker,
    runs,
    started,
    timeouts_after,
    unknown_field,
)

from millpond import JobWorkflow, MillpondError

WORKFLOWS = """
    import asyncio
    from millpond import current_workflow
    from millpond._context import run_of

    RELEASE = os.environ.get("RELEASE", "old")
    declare = app.task if RELEASE == "task" else app.workflow
    version = {"version": 2} if RELEASE == "guarded" else {}

    @declare(name="order", **version)
    def order(name):
        job = current_job()
        job.step("pay" if RELEASE == "renamed" else "charge", record, f"{name}-charge")
        if job.version >= 2:
            job.step("check", record, f"{name}-check")
        job.receive_signal("packed")
        return job.step("ship", lambda: RELEASE)

    def work(name):
        record(name)
        if name == "crash" and len(open("crash.runs").readlines()) == 1:
            os._exit(1)
        while name != "crash" and not os.path.exists(f"{name}.open") and not current_job().cancelled:
            time.sleep(0.01)
        if current_job().cancelled:
            raise ConnectionError

    @app.task(name="cleanup")
    def cleanup(name):
        record(f"{name}-{current_job().failure.reason}")

    @app.workflow(name="saga", retry_delay=0, retry_backoff=False, on_failure=cleanup)
    def saga(name):
        job = current_workflow()
        try:
            job.step("first", record, f"{name}-first")
            job.step("work", work, name)
            job.step("last", record, f"{name}-last")
        except Exception:
            record("caught")
            raise

    @app.workflow(name="deadlock", retry_limit=0, expire_in=1)
    async def deadlock(way):
        job = current_workflow()
        lock = asyncio.Lock()

        async def charge():
            async with lock:
                await job.astep("charge", int, "declined")

        async def ship():
            while not run_of(job).steps.lane(is_async=True).held_failures:
                await asyncio.sleep(0.01)
            record(way)
            await (lock.acquire() if way == "lock" else asyncio.shield(charging))

        charging = asyncio.create_task(charge())
        await asyncio.gather(charging, job.astep("ship", ship))

    for event in ("retried", "failed"):
        app.on(event, lambda _, event=event: record(event))
"""


@pytest.fixture
def deploy(millpond_server, load_tasks, monkeypatch):
    """Returns a function that loads a release for `drain`. Workers import the same module."""
    load_tasks(url=millpond_server.url)
    extend_tasks(WORKFLOWS)

    def deploy(release):
        monkeypatch.setenv("RELEASE", release)
        return SimpleNamespace(**runpy.run_path("tasks.py", run_name="tasks"))

    return deploy


def test_no_crash_timeout_cancellation_or_stop_reaches_an_except_block(deploy, worker, drain):
    saga = deploy("old").saga
    patch_worker(timeouts_after("timeout"))
    crashed = saga.enqueue("crash")
    process = worker()
    crashed.result(WAIT)
    assert (crashed.get().retry_count, len(runs("crash")), len(runs("crash-first"))) == (1, 2, 1)

    cancelled = saga.enqueue("cancel")
    started("cancel")
    cancelled.cancel()
    started("cancel-cancelled")
    assert [step.name for step in cancelled.steps()] == ["first"]

    timed_out = saga.using(expire_in=1, retry_limit=0).enqueue("timeout")
    assert failure(timed_out)["name"] == "TaskTimeout" and started("timeout-failed")

    stopped = saga.enqueue("stop")
    started("stop")
    process.send_signal(signal.SIGTERM)
    eventually(lambda: "stopping" in process.output())
    finish("stop")
    assert process.wait(WAIT) == 0 and drain()
    assert (stopped.get().state, stopped.get().retry_count) == ("completed", 0)
    assert (len(runs("stop")), len(runs("stop-last")), runs("caught")) == (1, 1, [])


def test_a_rolling_deploy_repeats_nothing_and_keeps_each_job_on_its_version(deploy, worker, drain, millpond_server):
    old = deploy("old").order.enqueue("old")
    drain()
    guarded = deploy("guarded")
    new = guarded.order.enqueue("new")
    drain()
    old.send_signal("packed")
    new.send_signal("packed")

    process = worker("--drain", RELEASE="renamed")
    assert process.wait(WAIT) == 0 and "waits up to 10 minutes for another release" in process.output()
    job = old.get()
    assert "stored step 'charge', but this run reached step 'pay'" in job.output["message"]
    assert (job.state, job.retry_count, runs("retried"), runs("failed")) == ("created", 0, [], [])
    assert (new.get().workflow, new.get().output) == (JobWorkflow("order", 2), None)

    millpond_server.run_deferred()
    assert drain() and [old.result(0), new.result(0)] == ["guarded"] * 2
    assert [len(runs(name)) for name in ("old-charge", "old-check", "new-charge", "new-check")] == [1, 0, 1, 1]


def test_a_departure_fails_the_job_after_ten_minutes(server, load_tasks, worker):
    queue = load_tasks(url=server.url).app.job_queue("default")
    extend_tasks(WORKFLOWS)

    def work(release):
        assert worker("--drain", RELEASE=release).wait(WAIT) == 0
        return handle.get()

    handle = queue.send({"task": "order", "args": ["a"]})
    work("old")
    handle.send_signal("packed")
    first = work("renamed")
    server.restart(seconds_ahead=300)
    second = work("renamed")
    assert (second.state, second.retry_count, runs("failed")) == ("created", 0, [])
    assert second.start_at > first.start_at and second.raw["departure_time"] == first.raw["departure_time"]
    server.restart(seconds_ahead=1000)
    job = work("renamed")
    assert (job.state, job.output["name"], len(runs("failed"))) == ("failed", "millpond.DepartureError", 1)
    assert "stored step 'charge', but this run reached step 'pay'" in job.output["message"]
    assert handle.retry() and work("old").output == "old" and len(runs("a-charge")) == 1


@pytest.mark.parametrize("way", ["shield", "lock"])
def test_the_timeout_of_a_step_that_waits_for_a_held_failure_names_both_steps(deploy, worker, way):
    patch_worker(timeouts_after(way))
    handle = deploy("old").deadlock.enqueue(way)
    worker()
    error = failure(handle)
    assert error["name"] == "TaskTimeout"
    assert "the failure of 'charge' was waiting for the step 'ship'" in error["message"]


def test_a_task_with_unfinished_steps_cannot_become_a_workflow(deploy, drain):
    task = deploy("task")
    assert task.order.enqueue("a") and drain()
    release = deploy("old")
    release.order.enqueue("b")
    with pytest.raises(MillpondError, match="new name"):
        drain()


def test_beside_an_older_server_a_worker_runs_its_tasks_and_starts_its_workflows_after_the_upgrade(
    proxy, load_tasks, worker
):
    tasks = load_tasks(url=proxy.url)
    extend_tasks(WORKFLOWS)
    proxy.before = lambda _, body: b'"workflows"' in body and unknown_field("queues[0].workflows")
    advance = movable_clock()
    patch_worker("""
        from millpond._http import newer_fields
        newer_fields.now = lambda: time.monotonic() + os.path.getsize("clock")
    """)
    queue = tasks.app.job_queue("default")
    handle = queue.send({"task": "order", "args": ["a"]})
    handle.send_signal("packed")
    process = worker()
    assert tasks.add.enqueue(1, 2).result(WAIT) == 3
    eventually(lambda: (job := handle.get()).state == "created" and job.start_at > job.create_time)
    assert (handle.get().retry_count, runs("a-charge"), process.output().count("starts no workflow")) == (0, [], 1)
    proxy.before = lambda *_: None
    advance(3600)

    def has_started():
        queue.update_jobs(handle.id, delay=0)
        return runs("a-charge")

    eventually(has_started)
    assert handle.result(WAIT) == "old"
