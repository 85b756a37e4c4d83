"""What a worker and `drain` make of a job that its task has completed in a transaction, however the task then ends."""

import json
import os
import re
import runpy
import signal
from pathlib import Path

import pytest
from support import WAIT, eventually, extend_tasks, finish, patch_worker, ran_once, runs, started, timeouts_after

from millpond.testing import TestServer

COMMITTING = """
    import json, psycopg

    def note(*fields):
        with open("events", "a") as file:
            print(json.dumps(fields), file=file)

    app.on("completed", lambda event: note(event.job.id, event.output))
    app.on("failed", lambda event: note(event.job.id, "failed"))

    @app.task(retry_limit=0)
    def commit(ending):
        current_job().log("before")
        with psycopg.connect(os.environ["STORE"]) as connection:
            current_job().complete(connection=connection, output="committed")
            if ending == "roll back":
                raise ValueError
        match ending:
            case "raise":
                raise ValueError
            case "snooze":
                raise SnoozeError(1000)
            case "wait":
                wait("a")
        return "returned"

    @app.task(retry_limit=0)
    async def commit_on_loop(ending):
        return commit(ending)
"""
EVENTS = {"return": "committed", "raise": "committed", "snooze": "committed", "roll back": "failed"}


@pytest.fixture
def tasks(database, load_tasks):
    tasks = load_tasks(database=database)
    extend_tasks(COMMITTING)
    Path("events").touch()
    return tasks


def send(tasks, ending, name="commit", **options):
    return tasks.app.job_queue("default").send({"task": f"tasks.{name}", "args": [ending]}, **options)


def events(handle):
    return [output for id, output in map(json.loads, Path("events").read_text().splitlines()) if id == handle.id]


def check_endings(tasks, drain):
    sent = [(send(tasks, ending, name), EVENTS[ending]) for ending in EVENTS for name in ("commit", "commit_on_loop")]
    drain()
    assert [(events(handle), handle.get().logs) for handle, _ in sent] == [([event], ["before"]) for _, event in sent]


def test_the_transaction_decides_the_event(tasks, worker):
    def drain():
        process = worker("--drain")
        assert process.wait(WAIT) == 0 and "lost the lease" not in process.output()
        assert process.output().count("did not commit") == 2

    check_endings(tasks, drain)


def test_a_return_without_a_commit_is_reported(tasks, worker):
    extend_tasks("""
        @app.task
        def close(_):
            connection = psycopg.connect(os.environ["STORE"])
            current_job().complete(connection=connection)
            connection.close()
    """)
    send(tasks, None, "close")
    process = worker("--drain")
    assert process.wait(WAIT) == 0 and "did not commit" in process.output()


def test_a_result_is_reported_as_ignored_only_after_a_commit(tasks, worker):
    extend_tasks("""
        app._client.hooks.listeners.clear()

        def end_with(method):
            with psycopg.connect(os.environ["STORE"]) as connection:
                current_job().complete(connection=connection, output="committed")
                getattr(connection, method)()
            return "returned"

        for name in ("kept", "dropped"):
            app.task(name=f"tasks.{name}")(end_with)
    """)
    handles = [send(tasks, "rollback", "kept"), send(tasks, "commit", "dropped")]
    process = worker("--drain")
    assert process.wait(WAIT) == 0
    assert [handle.result(0) for handle in handles] == ["returned", "committed"]
    assert re.findall("the return value of (.*) is ignored", process.output()) == ["tasks.dropped"]


def test_it_does_on_a_test_server(tasks, database):
    with TestServer(database) as server, runpy.run_path("tasks.py", run_name="tasks")["app"]:
        check_endings(tasks, lambda: server.drain(raise_errors=False, timeout=WAIT))


@pytest.mark.parametrize("has_neighbour", [False, True])
def test_a_crash_after_the_commit_does_not_run_the_job_again(tasks, worker, has_neighbour):
    worker()
    if has_neighbour:
        tasks.wait.enqueue("b")
        started("b")
    handle = send(tasks, "wait")
    os.kill(started("a"), signal.SIGKILL)
    finish("a")
    assert eventually(lambda: events(handle)) == ["committed"]
    assert ran_once(handle) and len(runs("a")) == 1


def test_a_refused_heartbeat_and_a_timeout_after_the_commit_change_nothing(tasks, worker):
    patch_worker(timeouts_after("a"))
    process = worker()
    started("startup")
    handle = send(tasks, "wait", heartbeat=10, expire_in=5)
    assert eventually(lambda: events(handle)) == ["committed"]
    assert ran_once(handle) and "lost the lease" not in process.output()


@pytest.mark.parametrize(("ending", "output"), [("commit", "committed"), ("rollback", "retried")])
def test_a_failure_waits_for_a_transaction_that_outlasts_its_task(tasks, worker, ending, output):
    extend_tasks("""
        shared = psycopg.connect(os.environ["STORE"])

        @app.task(retry_limit=1)
        def leave_open(_):
            if current_job().retry_count:
                return "retried"
            current_job().complete(connection=shared, output="committed")
            raise ValueError

        @app.task
        def end(ending):
            getattr(shared, ending)()
    """)
    process = worker()
    handle = send(tasks, None, "leave_open")
    eventually(lambda: "commit or roll back" in process.output())
    assert (handle.get().state, events(handle)) == ("active", [])
    send(tasks, ending, "end")
    assert (handle.result(WAIT), eventually(lambda: events(handle))) == (output, [output])
    assert "lost the lease" not in process.output()


FORGETFUL = """
    @app.task(retry_limit=0)
    def forget(commits):
        connection = psycopg.connect(os.environ["STORE"])
        current_job().complete(connection=connection, output="committed")
        if commits:
            connection.commit()
            connection.execute("select 1")
"""


def test_a_forgotten_commit_fails_the_attempt_and_a_later_transaction_does_not(tasks, worker):
    extend_tasks(FORGETFUL)
    forgotten, committed = (send(tasks, commits, "forget") for commits in (False, True))
    assert worker("--drain").wait(WAIT) == 0
    assert (events(forgotten), events(committed)) == (["failed"], ["committed"])
    assert "commit the transaction" in forgotten.get().output["message"]


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_drain_raises_for_a_forgotten_commit(tasks, database):
    extend_tasks(FORGETFUL)
    with TestServer(database) as server, runpy.run_path("tasks.py", run_name="tasks")["app"]:
        send(tasks, True, "forget")
        assert [job.state for job in server.drain(timeout=WAIT)] == ["completed"]
        send(tasks, False, "forget")
        with pytest.raises(Exception, match="commit the transaction"):
            server.drain(timeout=WAIT)
