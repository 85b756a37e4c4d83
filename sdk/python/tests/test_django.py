"""Each test runs a script in a small project, because Django's settings are global."""

import sys
import textwrap
from pathlib import Path

import django
import pytest
from support import WAIT

API = "django.tasks" if django.VERSION >= (6,) else "django_tasks"
TASKS = f"""
import asyncio
from django.db import connection
from {API} import signals, task
from millpond.django import get_backend

@task
def add(a, b):
    return a + b

@task(queue_name="slow", priority=5)
async def echo(value):
    return value

@task
def fail():
    raise KeyError("k")

@task(takes_context=True, retry_limit=1, retry_delay=0, retry_backoff=False)
def flaky(context):
    assert context.attempt == 2
    return len(context.task_result.errors)

@task(expire_in=1)
async def hang():
    await asyncio.Event().wait()

@task
def query(text):
    connection.cursor().execute(text)

get_backend().periodic("0 0 29 2 *", echo, args=[1])

def record(task_result, **_):
    print(task_result.task.name, task_result.status, file=open("signals", "a"))

for signal in (signals.task_enqueued, signals.task_started, signals.task_finished):
    signal.connect(record)
"""
PRELUDE = f"""
import asyncio, datetime, django, os, pytest, subprocess, sys, uuid
django.setup()
from django.db import connection, transaction
from {API} import default_task_backend as backend, exceptions
from shop.tasks import *

def drain():
    subprocess.run([sys.executable, "-m", "django", "millpond_worker", "--drain", "--concurrency=1"], check=True)

def stored():
    backend.app.job_queue("default").get()
    return [job.data["args"] for job in backend.app.job_queue("default").find_jobs()]
"""
ROLLBACK = """
    with pytest.raises(ZeroDivisionError), transaction.atomic():
        add.enqueue(0, 0)
        1 / 0
    with transaction.atomic():
        result = add.enqueue(1, 2)
    assert stored() == [[1, 2]]
    assert add.get_result(result.id).status == "READY"
"""


@pytest.fixture
def on_postgres(postgres, database):
    address = {"HOST": "127.0.0.1", "PORT": postgres.port, "USER": "postgres", "NAME": database.rpartition("/")[2]}
    return {"ENGINE": "django.db.backends.postgresql", "OPTIONS": {"server_side_binding": False}, **address}


@pytest.fixture
def run(spawn):
    Path("shop").mkdir()
    Path("shop/__init__.py").touch()
    Path("shop/tasks.py").write_text(TASKS)

    def run(script, database=None, status=0, **options):
        settings = {
            "INSTALLED_APPS": ["shop", "millpond.django"],
            "DATABASES": {"default": database or {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}},
            "TASKS": {
                "default": {
                    "BACKEND": "millpond.django.MillpondBackend",
                    "QUEUES": ["default", "slow"],
                    "OPTIONS": options,
                }
            },
        }
        Path("settings.py").write_text(f"globals().update({settings!r})")
        process = spawn(sys.executable, "-c", PRELUDE + textwrap.dedent(script), DJANGO_SETTINGS_MODULE="settings")
        assert process.wait(WAIT) == status
        return process.output()

    return run


def test_results_errors_and_signals(run):
    script = """
        tomorrow = datetime.datetime.now(datetime.UTC).replace(microsecond=0) + datetime.timedelta(days=1)
        results = [add.enqueue(1, b=2), asyncio.run(echo.aenqueue((1,))), flaky.enqueue(), fail.enqueue(), hang.enqueue()]
        later = echo.using(run_after=tomorrow, priority=-3, dedup_key="k").enqueue(1)
        assert echo.using(dedup_key="k").enqueue(2).id == later.id
        drain()
        for result in results:
            result.refresh()
        assert [(each.return_value, each.attempts) for each in results[:3]] == [(3, 1), ([1], 1), (1, 2)]
        assert [(each["queue"], each["key"]) for each in backend.app.schedules()] == [("slow", "shop.tasks.echo")]
        assert "expire_in" in results[4].errors[0].traceback and results[4].errors[0].exception_class
        failed = results[3]
        assert (failed.status, failed.attempts, failed.errors[0].exception_class) == ("FAILED", 1, KeyError)
        assert failed.enqueued_at <= failed.started_at <= failed.finished_at and "tasks.py" in failed.errors[0].traceback
        later = echo.get_result(later.id)
        assert (later.status, later.attempts, later.task.priority, later.task.run_after) == ("READY", 0, -3, tomorrow)
        for id in ("nonsense", str(uuid.uuid4())):
            pytest.raises(exceptions.TaskResultDoesNotExist, backend.get_result, id)
        pytest.raises(TypeError, add.enqueue, 1, tomorrow).match("the argument b is")
    """
    run(script, data_dir="data")
    signals = [line.split() for line in Path("signals").read_text().splitlines()]
    assert [status for name, status in signals if name == "add"] == ["READY", "RUNNING", "SUCCESSFUL"]
    assert [status for name, status in signals if name == "hang"] == ["READY", "RUNNING"]
    assert [status for name, status in signals if name == "fail"] == ["READY", "RUNNING", "FAILED"]


def test_a_job_whose_output_was_not_stored_has_no_return_value(run, server):
    script = """
        from millpond._operation import run
        result = add.enqueue(1, 2)
        body = {"jobs": [{"id": result.id, "output_error": "it is a BigInt"}], "include_queued": True}
        run(backend.app._client.connection.request("POST", "/jobQueues/default:complete", body))
        result.refresh()
        assert (result.status, result.errors[0].exception_class.__name__) == ("FAILED", "MillpondError")
        assert result.errors[0].traceback.endswith("it is a BigInt")
        pytest.raises(ValueError, lambda: result.return_value)
    """
    run(script, url=server.url)


def test_a_payload_imports_nothing(run):
    Path("stranger.py").write_text("open('imported', 'w')")
    script = """
        handles = [backend.app.job_queue("default").send({"task": name}) for name in ("stranger.run", "os.getpid")]
        drain()
        for handle in handles:
            pytest.raises(Exception, handle.result, 0).match("there is no task")
            pytest.raises(exceptions.TaskResultDoesNotExist, backend.get_result, handle.id)
    """
    run(script, data_dir="data")
    assert not Path("imported").exists()


def test_on_postgres_a_rollback_enqueues_nothing(run, on_postgres):
    script = """
    with transaction.atomic():
        backend.app.job_queue("default").send({"args": []}, connection=connection)
        transaction.set_rollback(True)
    assert stored() == [[1, 2]]
    results = [query.enqueue("select pg_terminate_backend(pg_backend_pid())"), query.enqueue("select 1")]
    drain()
    assert [query.get_result(each.id).status for each in results] == ["FAILED", "SUCCESSFUL"]
    """
    run(ROLLBACK + script, on_postgres)


def test_another_store_can_wait_for_the_commit(run):
    run(ROLLBACK, data_dir="data", enqueue_on_commit=True)


def test_djangos_tests_use_and_drop_their_own_database(run, on_postgres, database):
    tests = f"""
        from django.test import TestCase
        from millpond.testing import TestServer
        from shop.tasks import add

        class Tests(TestCase):
            def test_plain(self):
                add.enqueue(1, 2)

            def test_drain(self):
                with TestServer({database!r}) as server:
                    add.enqueue(3, 4)
                    self.assertEqual(len(server.enqueued(add)), 1)
                    self.assertEqual([job.output for job in server.drain()], [7])
    """
    Path("shop/tests.py").write_text(textwrap.dedent(tests))
    script = """
        subprocess.run([sys.executable, "-m", "django", "test", "shop"], check=True)
        assert backend.app.job_queues() == []
    """
    assert "Ran 2 tests" in run(script, on_postgres)


def test_wrong_settings_are_named(run):
    assert "need data_dir or url" in run("add.enqueue(1, 2)", status=1)
    assert "datadir is not among the OPTIONS" in run("", status=1, datadir="data")
