"""Each job in a batch handler's call is settled once, by its own outcome, however the call or the other jobs end."""

import json
import os
import signal
from pathlib import Path

import pytest
from support import (
    UNHURRIED_STOP,
    WAIT,
    eventually,
    extend_tasks,
    failure,
    finish,
    patch_worker,
    ran_once,
    runs,
    started,
    timeouts_after,
)
from test_tracing import EXPORT

from millpond import Millpond, MillpondError
from millpond.testing import TestJob

# A call records its payloads, and waits at the first.
HANDLERS = """
    def begin(jobs):
        record("+".join(job.data for job in jobs))

    def goes_on(jobs):
        for job in jobs:
            if job.data == "watched" and job.cancelled:
                record("noticed")
        is_asked = jobs[0].data == "polite" and current_job().cancelled
        return not is_asked and not Path(f"{jobs[0].data}.open").exists()

    @app.batch_handler("blocking", batch_size=3)
    def blocking(jobs):
        try:
            begin(jobs)
            while goes_on(jobs):
                time.sleep(0.02)
        finally:
            record("blocking-end")
        return [job.data for job in jobs]

    @app.batch_handler("async", batch_size=3)
    async def awaiting(jobs):
        try:
            begin(jobs)
            while goes_on(jobs):
                await asyncio.sleep(0.02)
        finally:
            record("async-end")
        return [job.data for job in jobs]

    app.on("failed", lambda event: record(f"failed-{event.job.data}"))
"""


@pytest.fixture
def send(tasks):
    extend_tasks(HANDLERS)
    return lambda queue, *payloads, **options: [
        tasks.app.job_queue(queue).send(data, **{"retry_limit": 0} | options) for data in payloads
    ]


def test_results_and_exceptions_settle_each_job_or_all(send, worker):
    extend_tasks("""
        ENTRIES = {
            "output": 7,
            "error": KeyError("k"),
            "terminal": TerminalError("no"),
            "later": RetryAfterError("busy", delay=3600),
            "snooze": SnoozeError(3600),
            "unreadable": Unreadable(""),
            "object": object(),
        }

        @app.batch_handler("each", batch_size=1000)
        async def each(jobs):
            for job in jobs:
                job.progress([job.data, len(jobs)])
            return [ENTRIES[job.data] for job in jobs]

        @app.batch_handler("all", batch_size=2)
        def together(jobs):
            return eval(jobs[0].data)

        @app.on("failed")
        def note_traceback(event):
            if isinstance(event.error, ZeroDivisionError) and event.error.__traceback__:
                record("traceback")

        def count(call):
            record("sizes", len(call.jobs))
            yield

        app.use(attempt=count)
    """)
    failed = send("each", "unreadable", "error") + send("each", "terminal", "object", retry_limit=1)
    output, later, snooze = send("each", "output", "later", "snooze", retry_limit=1)
    completed = send("all", "None", "")
    errors = {
        "1 % 0": "zero",
        "[1]": "a list of 2",
        "jobs[1].step('a', int)": "cannot use steps",
        "jobs[1].complete(connection=1)": "cannot use complete",
    }
    shared = {text: send("all", source, "") for source, text in errors.items()}
    assert worker("--drain", "--concurrency", "1").wait(WAIT) == 0
    assert (output.result(0), output.get().progress) == (7, ["output", 7])
    assert [failure(job)["name"] for job in failed] == ["UnreadableError", "KeyError"] + ["millpond.TerminalError"] * 2
    assert [(job.get().state, len(job.get().attempts)) for job in (later, snooze)] == [("retry", 1), ("created", 0)]
    assert [job.result(0) for job in completed] == [None, None]
    for text, (first, second) in shared.items():
        assert failure(first) == failure(second) and text in failure(first)["message"]
    assert (sorted(runs("sizes")), len(runs("traceback"))) == ([2] * 5 + [7], 2)


@pytest.mark.parametrize("queue", ["blocking", "async"])
def test_the_call_outlasts_a_job_that_is_cancelled_or_times_out(send, worker, queue):
    [timed_out] = send(queue, "a", expire_in=1)
    cancelled, kept, queued = send(queue, "watched", "c", "d")
    patch_worker(timeouts_after("a+watched+c"))
    worker("--concurrency", "1")
    process = started("a+watched+c")
    cancelled.cancel()
    started("noticed")
    assert failure(timed_out)["name"] == "TaskTimeout"
    assert (runs(f"{queue}-end"), queued.get().state) == ([], "created")
    finish("a")
    assert ran_once(kept) and kept.result() == "c"
    assert started("d") == process
    assert (cancelled.get().state, timed_out.get().state, runs("failed-a")) == ("cancelled", "failed", [process])


@pytest.mark.parametrize("concurrency", ["1", "2"])
def test_the_call_ends_when_all_its_jobs_are_cancelled_or_time_out(send, worker, concurrency):
    patch_worker(UNHURRIED_STOP)
    patch_worker(timeouts_after("c+d"))
    cancelled = send("async", "a", "b")
    timed_out = send("blocking", "c", "d", expire_in=1)
    worker("--concurrency", concurrency, "--queues", "async,blocking")
    started("a+b")
    for job in cancelled:
        job.cancel()
    started("async-end")
    for job in timed_out:
        assert failure(job)["name"] == "TaskTimeout" and runs("blocking-end")
        assert "in blocking" in failure(job)["stack"]


def test_a_stop_lets_a_call_finish_and_then_releases_the_jobs_of_the_others(send, worker):
    patch_worker(UNHURRIED_STOP)
    finished = send("blocking", *"abc")
    released = send("blocking", *"def", "polite", "g") + send("async", *"hi")
    process = worker("--shutdown-timeout", "1000")
    for call in ("a+b+c", "d+e+f", "polite+g", "h+i"):
        started(call)
    process.terminate()
    eventually(lambda: "stopping" in process.output())
    finish("a")
    assert all(map(ran_once, finished))
    process.terminate()
    assert process.wait(WAIT) == 0
    assert [(job.get().state, job.get().attempts) for job in released] == [("created", [])] * 7
    assert (len(runs("blocking-end")), len(runs("async-end"))) == (3, 1)


def test_after_a_crash_each_job_runs_alone(send, worker):
    guilty, innocent = send("blocking", "a", "b")
    finish("b")
    worker("--concurrency", "1")
    for call in ("a+b", "a"):
        os.kill(started(call), signal.SIGKILL)
    assert failure(guilty)["name"] == "ProcessDied" and ran_once(innocent)


def test_the_test_helpers_call_it_with_one_job(local, drain):
    local.batch_handler("doubles", batch_size=5)(lambda jobs: [2 * job.data or KeyError() for job in jobs])
    queue = local.job_queue("doubles")
    handle = queue.send(2)
    drain()
    assert handle.result(0) == TestJob(local).run(queue.prepare(2)) == 4
    pytest.raises(KeyError, TestJob(local).run, queue.prepare(0))
    for size in (0, 1001, True):
        pytest.raises(MillpondError, local.batch_handler, "other", batch_size=size).match("batch_size")


def test_inline_mode_retries_an_exception_in_the_list():
    with Millpond(inline=True) as app:

        @app.batch_handler("flaky", batch_size=5)
        async def flaky(jobs):
            return [job.retry_count or KeyError() for job in jobs]

        assert app.job_queue("flaky").send(None, retry_limit=1).result(0) == 1
        assert failure(app.job_queue("flaky").send(None, retry_limit=0))["name"] == "KeyError"


def test_a_call_that_ends_during_an_outage_settles_its_jobs_afterwards(send, worker, server):
    jobs = send("blocking", *"abc")
    worker()
    started("a+b+c")
    server.kill()
    finish("a")
    started("blocking-end")
    server.start()
    assert all(map(ran_once, jobs)) and len(runs("blocking-end")) == 1


def test_a_job_that_loses_its_lease_runs_again_beside_its_first_call(send, worker, tasks):
    kept, lost = send("async", "a", "watched", retry_limit=1, retry_delay=0)
    worker()
    started("a+watched")
    tasks.app.job_queue("async").fail(lost.id)
    started("noticed")
    finish("a")
    started("watched")
    assert ran_once(kept) and lost.get().state == "active"
    finish("watched")
    assert lost.result(WAIT) == "watched"


def test_the_reads_and_writes_of_a_call_do_not_grow_with_its_jobs(tasks, worker):
    """Beside a task that computes, each waits for the GIL, and a large call would miss its time to start or stop."""
    extend_tasks("""
        import socket

        def counted(method):
            return lambda *args: (record("io"), method(*args))[1]

        @app.batch_handler("large", batch_size=500)
        def large(jobs):
            wait("large")

        socket.socket.sendall = counted(socket.socket.sendall)
        socket.socket.recv = counted(socket.socket.recv)
    """)
    patch_worker(UNHURRIED_STOP)
    queue = tasks.app.job_queue("large")
    tasks.app.enqueue_all([queue.prepare(None)] * 500)
    process = worker("--shutdown-timeout", "0")
    started("large")
    process.terminate()
    assert process.wait(WAIT) == 0
    assert queue.get().ready_count == 500 and len(runs("io")) < 500


def test_sentry_gets_each_exception_once_with_the_breadcrumbs_of_its_call(send, worker):
    extend_tasks("""
        import sentry_sdk

        def note(event, _):
            if "exception" in event:
                kind = event["exception"]["values"][-1]["type"]
                record(kind)
                if "crumb of the call" in str(event["breadcrumbs"]):
                    record(f"{kind}-{event['contexts']['millpond']['job_id']}")

        sentry_sdk.init(before_send=note, auto_enabling_integrations=False)

        @app.batch_handler("reported", batch_size=2)
        def reported(jobs):
            sentry_sdk.add_breadcrumb(message="crumb of the call")
            return eval(jobs[0].data)
    """)
    _, listed, raised, _ = send("reported", "[1, KeyError()]", "", "1 % 0", "")
    send("blocking", "a", expire_in=1)
    send("blocking", "b")
    patch_worker(timeouts_after("a+b"))
    process = worker("--drain")
    started("failed-a")
    finish("a")
    assert process.wait(WAIT) == 0
    names = ["KeyError", f"KeyError-{listed.id}", "ZeroDivisionError", f"ZeroDivisionError-{raised.id}", "TaskTimeout"]
    assert [len(runs(name)) for name in names] == [1] * 5


@pytest.mark.parametrize("others", [[], ["b", "c"]])
def test_the_job_of_middleware_shares_its_data_with_the_first_of_the_call(send, worker, others):
    extend_tasks("""
        def change(job):
            for each in job.jobs:
                each.data = each.data.upper()
            job.data += "!"
            yield

        app.use(attempt=change)
        app.batch_handler("changed", batch_size=3)(lambda jobs: [job.data for job in jobs])
    """)
    jobs = send("changed", "a", *others)
    assert worker("--drain", "--concurrency", "1").wait(WAIT) == 0
    assert [job.result(0) for job in jobs] == ["A!", *map(str.upper, others)]


def test_the_span_of_a_call_fails_if_any_job_does(send, worker):
    extend_tasks(EXPORT)
    extend_tasks("app.batch_handler('traced', batch_size=2)(lambda jobs: eval(jobs[0].data))")
    for source in ("[1, SnoozeError(3600)]", "[1, KeyError()]", "1 % 0"):
        send("traced", source, "")
    assert worker("--drain", "--concurrency", "1").wait(WAIT) == 0
    spans = [json.loads(line)["attributes"] for line in Path("spans").read_text().splitlines()]
    assert [span.get("error.type") for span in spans] == [None, "KeyError", "ZeroDivisionError"]
    assert [span["messaging.batch.message_count"] for span in spans] == [2] * 3
