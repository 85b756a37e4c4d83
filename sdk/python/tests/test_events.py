"""What listeners and Sentry learn from a worker, for every way that an attempt can end."""

import json
import os
import signal
import threading
from pathlib import Path

import pytest
from support import WAIT, eventually, extend_tasks, finish, runs, started

OBSERVERS = """
    import json, sentry_sdk
    from sentry_sdk.transport import Transport

    def write(name, *fields):
        with open(name, "a") as file:
            file.write(json.dumps(fields) + "\\n")

    class ToFile(Transport):
        def capture_envelope(self, envelope):
            if (event := envelope.get_event()) and "exception" in event:
                id = event["contexts"]["millpond"]["job_id"]
                state = app.job_queue(event["tags"]["millpond.queue"]).job(id).get().state
                write("sentry", id, event["exception"]["values"][-1]["type"], event.get("user"), state)

    sentry_sdk.init(transport=ToFile(), auto_enabling_integrations=False)

    def identify(job):
        if job.task == "tasks.add":
            sentry_sdk.set_user({"id": "1"})
        yield

    app.use(attempt=identify)
    app.on("retried", lambda event: write("events", event.job.id, "retried", type(event.error).__name__))
    app.on("failed", lambda event: write("events", event.job.id, "failed", type(event.error).__name__))

    @app.on("completed")
    async def on_completed(event):
        stored = await app.job_queue(event.job.queue).job(event.job.id).aget()
        write("events", event.job.id, stored.state, event.output)
"""


@pytest.fixture(autouse=True)
def observed(tasks):
    extend_tasks(OBSERVERS)
    Path("events").touch(), Path("sentry").touch()


def written(name, handle):
    return [tuple(fields) for id, *fields in map(json.loads, Path(name).read_text().splitlines()) if id == handle.id]


@pytest.mark.parametrize("concurrency", ["1", "8"])
def test_ordinary_endings(tasks, worker, concurrency):
    added, wrong = tasks.add.enqueue(1, 2), tasks.add.using(retry_limit=0).enqueue(1, "2")
    end = tasks.end.using(retry_delay=0, retry_backoff=False)
    flaky, unstorable, snoozed = end.enqueue("flaky"), end.enqueue("set"), end.using(queue="other").enqueue("snooze")
    slow = tasks.sleep.using(expire_in=1, retry_limit=0).enqueue("a")
    assert worker("--drain", "--concurrency", concurrency).wait(WAIT) == 0
    assert [written("events", each) for each in (added, wrong, flaky, unstorable, snoozed, slow)] == [
        [("completed", 3)],
        [("failed", "TypeError")],
        [("retried", "ConnectionError"), ("completed", "flaky")],
        [("failed", "TerminalError")],
        [],
        [("failed", "TaskTimeout")],
    ]
    assert [written("sentry", each) for each in (added, wrong, flaky, unstorable, snoozed, slow)] == [
        [],
        [("TypeError", {"id": "1"}, "active")],
        [("ConnectionError", None, "active")],
        [("TerminalError", None, "active")],
        [],
        [("TaskTimeout", None, "active")],
    ]


@pytest.mark.parametrize("ending", ["returns", "crashes"])
def test_an_event_waits_for_the_listeners_of_its_jobs_previous_event(tasks, worker, ending):
    extend_tasks("app.on('retried', lambda _: wait('listener'))")
    flaky = tasks.end.using(retry_delay=0, retry_backoff=False).enqueue("flaky")
    worker()
    listener = started("listener")
    flaky.result(WAIT)
    later = tasks.add.enqueue(1, 2)
    eventually(lambda: written("events", later))
    assert written("events", flaky) == [("retried", "ConnectionError")]
    if ending == "returns":
        finish("listener")
    else:
        os.kill(listener, signal.SIGKILL)
    assert eventually(lambda: written("events", flaky)[1:]) == [("completed", "flaky")]


def test_a_run_waits_for_the_listeners_of_started_whose_errors_change_nothing(tasks, worker):
    extend_tasks("""
        import asyncio

        app.batch_handler("batches", batch_size=2)(lambda jobs: None)
        app.on("started", lambda _: 1 / 0)

        @app.on("started")
        async def on_started(event):
            await asyncio.sleep(0)
            write("events", event.job.id, "started", event.job.retry_count)

        @app.on("started")
        def cancel(event):
            if event.job.task == "tasks.wait":
                wait.job(event.job.id).cancel()
                wait("listener", polite=True)
    """)
    ran = [tasks.add.enqueue(1, 2), tasks.echo.enqueue(3), *map(tasks.app.job_queue("batches").send, (1, 2))]
    cancelled = tasks.wait.enqueue("never")
    assert worker("--drain").wait(WAIT) == 0
    assert [written("events", each) for each in ran] == [
        [("started", 0), ("completed", output)] for output in (3, 3, None, None)
    ]
    assert (written("events", cancelled), runs("never")) == ([("started", 0)], [])


def test_the_events_of_crashes_precede_that_of_the_retry_which_has_the_only_slot(tasks, worker, proxy):
    handle = tasks.wait.using(retry_delay=0, retry_backoff=False).enqueue("a")
    # The worker reads a failed job to choose its event.
    may_read = threading.Event()
    proxy.before = lambda path, _: path.endswith(handle.id) and not may_read.wait(WAIT)
    process = worker("--drain", "--concurrency", "1", STORE=proxy.url)
    for attempt in (1, 2):
        os.kill(started("a", attempt), signal.SIGKILL)
    started("a", 3), finish("a")
    handle.result(WAIT)
    may_read.set()
    assert process.wait(WAIT) == 0
    assert written("events", handle) == [("retried", "JobFailedError")] * 2 + [("completed", "a")]


def test_the_next_process_reports_a_crash_or_a_timeout_that_ends_a_process(tasks, worker):
    crashed = tasks.wait.using(retry_delay=1000).enqueue("a")
    slow = tasks.wait.using(expire_in=1, retry_limit=0).enqueue("b")
    process = worker("--drain", "--concurrency", "1")
    os.kill(started("a"), signal.SIGKILL)
    assert process.wait(WAIT) == 0
    assert written("events", crashed) + written("events", slow) == [
        ("retried", "JobFailedError"),
        ("failed", "TaskTimeout"),
    ]
    assert [kind for each in (crashed, slow) for kind, *_ in written("sentry", each)] == [
        "JobFailedError",
        "TaskTimeout",
    ]


def test_a_crash_during_a_stop_is_reported(tasks, worker):
    crashed = tasks.wait.enqueue("a")
    process = worker("--shutdown-timeout", "1000")
    started("a"), process.terminate()
    eventually(lambda: "stopping" in process.output())
    os.kill(started("a"), signal.SIGKILL)
    assert process.wait(WAIT) == 0
    assert (written("events", crashed), crashed.get().state) == ([("retried", "JobFailedError")], "retry")


def test_a_cancel_and_a_stop_are_silent_and_a_stop_waits_for_listeners(tasks, worker):
    cancelled, stopped = tasks.sleep.enqueue("a"), tasks.sleep.enqueue("b")
    last = tasks.report.enqueue("c", "not a count")
    process = worker("--shutdown-timeout", "1000")
    started("a"), started("b"), started("c")
    cancelled.cancel()
    tasks.app.job_queue("default").cancel_jobs(last, finish_active=True)
    started("a-end")
    process.terminate()
    eventually(lambda: "stopping" in process.output())
    finish("c")
    assert eventually(lambda: written("events", last)) == [("failed", "TypeError")]
    process.terminate()
    assert process.wait(WAIT) == 0
    assert not any(written(name, each) for name in ("events", "sentry") for each in (cancelled, stopped))


def test_a_lost_response_or_a_refused_output_still_has_its_event(tasks, worker, proxy):
    proxy.before = lambda _, body: len(body) > 50_000 and (413, b"too large")
    lost = proxy.lose_once(":fail")
    failed, large = tasks.end.using(queue="other").enqueue("terminal"), tasks.echo.enqueue("x" * 60_000)
    assert worker("--drain", "--concurrency", "1", STORE=proxy.url).wait(WAIT) == 0
    assert lost and written("events", failed) == [("failed", "TerminalError")]
    assert written("events", large) == [("failed", "JobFailedError")]
