"""Tasks that still run after another client has ended their lease."""

import dataclasses
import json
import os
import threading
from pathlib import Path

import pytest
from support import WAIT, eventually, extend_tasks, finish, patch_worker, runs, started, timeouts_after, unknown_field

from millpond import Millpond


@pytest.fixture
def watches(proxy):
    """The bodies of the watches that pass the proxy."""
    watches = []
    proxy.before = lambda path, body: path.endswith(":watch") and watches.append(json.loads(body))
    return watches


def stopping(watch):
    return {id for queue in watch["queues"] for id in queue.get("stopping", [])}


def connected(app):
    """Waits for the worker's first watch, without which the server holds no place."""
    eventually(lambda: any(worker["state"] == "connected" for worker in app.workers()))


def report(handle):
    job = handle.get()
    return job.logs, job.progress


def test_every_end_of_a_lease_stops_the_task_and_its_last_report_is_stored(tasks, worker, proxy, watches):
    process = worker(STORE=proxy.url)
    queue = tasks.app.job_queue("default")
    ends = {
        "cancelled": queue.cancel_jobs,
        "deleted": queue.delete_jobs,
        "failed by another client": lambda handle: queue.fail(handle.get(), terminal=True),
        "released by another client": queue.release,
    }
    jobs = {
        f"{kind} {cause}": (cause, task.using(heartbeat=None).enqueue(f"{kind} {cause}"))
        for kind, task in [("def", tasks.clean_up), ("async", tasks.aclean_up)]
        for cause in ends
    }
    connected(tasks.app)
    for name, (cause, handle) in jobs.items():
        started(f"{name}-work")
        ends[cause](handle)
    for name, (cause, handle) in jobs.items():
        started(name)
        assert (
            f"{handle.id} (tasks.{'a' * name.startswith('async')}clean_up) in default was {cause}" in process.output()
        )
    assert [Path(f"async {cause}.cause").read_text() for cause in ends] == [f"the job was {cause}" for cause in ends]
    eventually(lambda: stopping(watches[-1]) == {handle.id for _, handle in jobs.values()})
    assert all(stopping(watch) for watch in watches if watch["cancellations_after"])

    for name in jobs:
        finish(name)
    eventually(lambda: not stopping(watches[-1]))
    for cause, handle in jobs.values():
        if cause.startswith("released"):
            assert handle.result(WAIT) == "again"
        if cause != "deleted":
            assert report(handle) == (["before", "after"], "clean")


def test_a_job_keeps_its_key_until_its_task_has_ended_and_drain_waits_for_the_next(tasks, worker, proxy, watches):
    queue = tasks.app.declare_queue("single", policy="singleton")
    first, second = tasks.app.enqueue_all(tasks.clean_up.using(queue="single").prepare("a") for _ in range(2))
    process = worker("--queues", "single", "--drain", STORE=proxy.url)
    started("a-work"), connected(tasks.app)
    first.cancel()
    eventually(lambda: sum(stopping(watch) == {first.id} for watch in watches) > 1)
    assert queue.fetch() == []
    started("a"), finish("a")
    assert process.wait(WAIT) == 0
    assert second.result(0) == "again"


def test_a_job_is_stopping_while_a_report_is_in_flight(tasks, worker, proxy, watches):
    record, forward = proxy.before, threading.Event()
    proxy.before = lambda path, body: record(path, body) or (path.endswith(":report") and not forward.wait(WAIT))
    process = worker("--shutdown-timeout", "1000", STORE=proxy.url)
    handle = tasks.clean_up.enqueue("a")
    started("a-work"), finish("a")
    handle.cancel()
    started("a-end")
    process.terminate()
    started("shutdown")
    eventually(lambda: stopping(watches[-1]) == {handle.id})
    forward.set()
    assert process.wait(WAIT) == 0
    assert report(handle) == (["before", "after"], "clean")


def test_a_job_that_is_delivered_again_stops_only_its_earlier_task(tasks, worker, proxy):
    # Without watches, the worker does not learn of the release.
    proxy.before = lambda path, _: path.endswith(":watch") and (404, b"")
    worker(STORE=proxy.url)
    handle = tasks.wait.using(heartbeat=None).enqueue("a", True)
    started("a")
    tasks.app.job_queue("default").release(handle)
    started("a", 2), started("a-end")
    assert (handle.get().state, len(runs("a-end"))) == ("active", 1)
    finish("a")
    assert (handle.result(WAIT), len(runs("a"))) == ("a", 2)


def test_a_server_that_does_not_know_stopping_still_reports_cancellations(tasks, worker, proxy, watches):
    record, refusal = proxy.before, unknown_field("queues[0].stopping")
    proxy.before = lambda path, body: record(path, body) or (b'"stopping"' in body and refusal)
    worker(STORE=proxy.url)

    def cancel(name):
        handle = tasks.clean_up.using(heartbeat=None).enqueue(name)
        started(f"{name}-work")
        seen = max((watch["cancellations_after"] for watch in watches), default=0)
        handle.cancel()
        started(name)
        eventually(lambda: any(watch["cancellations_after"] > seen and not stopping(watch) for watch in watches))
        return handle.id

    first, _ = cancel("a"), cancel("b")
    # Several watches can be in flight when the first is refused.
    assert set().union(*map(stopping, watches)) == {first}


@pytest.mark.parametrize("verb", ["fail", "release"])
def test_only_a_job_that_names_its_worker_is_aborted_and_an_older_server_gets_the_call_without(proxy, verb):
    aborts = []

    def refuse(path, body):
        if path.endswith(f":{verb}"):
            aborts.append(json.loads(body)["jobs"][0].get("abort"))
        return b'"abort"' in body and unknown_field("jobs[0].abort")

    proxy.before = refuse
    with Millpond(url=proxy.url) as app:
        queue = app.job_queue("q")
        queue.send(), queue.send()
        fetched, other = queue.fetch(2)
        for job in [fetched, dataclasses.replace(other, worker="host:1")]:
            assert getattr(queue, verb)(job) == [job.id]
    assert aborts == [None, True, None]


BOOKING = """
    @app.task
    def release():
        record("release")

    def hold():
        record("hold")
        # An exception cannot interrupt this call, which ends when the test opens the other end.
        os.open("seat", os.O_RDONLY)

    @app.task(on_failure=release)
    def book():
        current_job().step("hold", hold)

    @app.task(on_failure=release)
    async def abook():
        await current_job().astep("hold", asyncio.to_thread, hold)

    @app.queue_task(timeout=1)
    def hasty(_):
        hold()

    @app.batch_handler("bookings", batch_size=2)
    def book_all(jobs):
        hold()
"""


@pytest.mark.parametrize(
    ("task", "ending"),
    [
        *((task, ending) for task in ("book", "abook") for ending in ("cancelled", "timed out")),
        ("batch", "timed out"),
        ("hasty", "timed out before expire_in"),
    ],
)
def test_a_failure_task_waits_for_the_work_of_its_job(tasks, worker, proxy, watches, task, ending):
    extend_tasks(BOOKING)
    os.mkfifo("seat")
    patch_worker(timeouts_after("hold"))
    patch_worker(f"process._BYSTANDER_WAIT = {WAIT}; child.CLEAN_UP_WAIT = process._CANCEL_WAIT = 0.1")
    options = {"retry_limit": 0, "expire_in": 1 if ending == "timed out" else WAIT}
    options |= {"on_failure": "default", "on_failure_task": "tasks.release"}
    queue = tasks.app.job_queue({"batch": "bookings", "hasty": "hasty"}.get(task, "default"))
    # With a neighbour, the process outlasts the timeout.
    tasks.wait.enqueue("neighbour")
    handle = queue.send({"task": f"tasks.{task}", "args": []}, **options)
    if task == "batch":
        queue.send()
    worker(STORE=proxy.url)
    started("hold"), connected(tasks.app)
    if ending == "cancelled":
        handle.cancel()
    default = tasks.app.job_queue("default")
    [clean_up] = eventually(lambda: default.find_jobs(data={"task": "tasks.release"}))
    eventually(lambda: stopping(watches[-1]) == {handle.id})
    assert (default.fetch(), runs("release")) == ([], [])
    Path("seat").write_text("")
    eventually(lambda: not stopping(watches[-1]))
    assert default.job(clean_up.id).result(WAIT) is None
