"""A worker reports the steps that have been running for a second."""

import asyncio
import json
from types import SimpleNamespace

import pytest
from support import WAIT, eventually, extend_tasks, finish, patch_worker, started, unknown_field

from millpond._worker.link import Link
from millpond._worker.reporter import Reporter

SOURCE = """
    from millpond import current_workflow

    @app.task
    def stages():
        job = current_job()
        job.step("short", int)
        job.step("long", wait, "first")
        job.step("long", wait, "second")
        wait("outside")

    @app.workflow
    async def fan_out():
        job = current_workflow()
        await asyncio.gather(*(job.astep(f"part {n}", asyncio.to_thread, wait, "parts") for n in range(21)))
"""


def running(handle):
    return [(step["name"], step["occurrence"]) for step in handle.get().raw.get("running_steps", [])]


@pytest.fixture
def reports(proxy):
    """The bodies of the reports that reach the proxy."""
    bodies = []
    proxy.before = lambda path, body: bodies.append(json.loads(body)) if path.endswith(":report") else None
    return bodies


def test_the_job_lists_each_long_step_while_it_runs(tasks, worker):
    extend_tasks(SOURCE)
    handle = tasks.app.stub("tasks.stages").enqueue()
    worker()
    eventually(lambda: running(handle) == [("long", 1)])
    finish("first")
    eventually(lambda: running(handle) == [("long", 2)])
    finish("second")
    eventually(lambda: running(handle) == [])
    finish("outside")
    handle.result(WAIT)


def test_a_workflow_lists_at_most_20(tasks, worker):
    extend_tasks(SOURCE)
    handle = tasks.app.stub("tasks.fan_out").enqueue()
    worker()
    eventually(lambda: len(running(handle)) == 20)
    finish("parts")
    handle.result(WAIT)
    assert running(handle) == []


def test_a_shorter_step_costs_no_report(tasks, worker, proxy, reports):
    extend_tasks(SOURCE)
    patch_worker(f"child._STEP_AGE_MIN = {WAIT}; child._STEPS_INTERVAL = 0.01")
    handle = tasks.app.stub("tasks.stages").enqueue()
    worker(STORE=proxy.url)
    for name in ("first", "second", "outside"):
        started(name)
        finish(name)
    handle.result(WAIT)
    assert reports == []


def test_an_older_server_still_gets_progress_logs_and_chunks(tasks, worker, proxy):
    extend_tasks("""
        @app.task
        def talk():
            job = current_job()
            job.step("long", wait, "long")
            job.progress(1)
            job.log("line")
            job.emit("chunk")
    """)
    refused = []
    proxy.before = lambda _, body: b"running_steps" in body and (refused.append(1) or unknown_field("running_steps"))
    handle = tasks.app.stub("tasks.talk").enqueue()
    process = worker(STORE=proxy.url)
    eventually(lambda: refused)
    finish("long")
    handle.result(WAIT)
    chunks = [event.data for event in handle.events() if event.type == "chunk"]
    assert (handle.get().progress, handle.get().logs, chunks) == (1, ["line"], ["chunk"])
    assert "WARNING" not in process.output()


def test_a_settlement_does_not_wait_for_their_report(tasks, worker, proxy):
    extend_tasks("app.task(name='one')(lambda: current_job().step('long', wait, 'long'))")
    refused = []
    proxy.before = lambda path, _: path.endswith(":report") and (refused.append(1) or (503, b""))
    handle = tasks.app.stub("one").enqueue()
    worker(STORE=proxy.url)
    eventually(lambda: refused)
    finish("long")
    assert handle.result(WAIT) == "long"


def test_four_jobs_at_a_time_report_only_steps_and_delay_no_other_report():
    async def main():
        link = Link(SimpleNamespace())
        posted = []
        responds = asyncio.Event()

        async def post(_, body):
            posted.append(body["id"])
            if "progress" not in body:
                await responds.wait()
            return {}

        async def until_posted(count):
            while len(posted) < count:
                await asyncio.sleep(0.001)

        link.post = post
        reporters = [Reporter(link, "q", {"id": number}) for number in range(10)]
        for reporter in reporters:
            reporter.add("running_steps", [("long", 1, 0)])
        await until_posted(4)
        reporters[9].add("progress", 1)
        await reporters[9].flush()
        assert posted == [0, 1, 2, 3, 9]
        responds.set()
        await until_posted(10)
        assert posted[5:] == [4, 5, 6, 7, 8]
        await link.close()
        assert link.crash is None
        for _ in range(4):
            await link.step_reports.acquire()
        assert link.step_reports.locked()

    asyncio.run(asyncio.wait_for(main(), WAIT))
