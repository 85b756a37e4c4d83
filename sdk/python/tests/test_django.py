"""Each test runs a script in a small project, because Django's settings are global."""

import os
import re
import subprocess
import sys
import textwrap
from pathlib import Path

import django
import psycopg
import pytest
from support import ROOT, WAIT, SecuredServer, Server, blocks, patch_worker, timeouts_after

# The fixtures hide the certificates that an install needs.
ENVIRONMENT = dict(os.environ)
API = "django.tasks" if django.VERSION >= (6,) else "django_tasks"
TASKS = f"""
import asyncio
from django.db import connection
from {API} import signals, task
from millpond.django import get_backend, task_options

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
    open("hang.runs", "w").close()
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

def drain(*flags):
    subprocess.run([sys.executable, "-m", "django", "millpond_worker", "--drain", *flags], check=True)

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

    def run(script, database=None, status=0, tasks="", **options):
        Path("shop/tasks.py").write_text(TASKS + textwrap.dedent(tasks))
        settings = {
            "INSTALLED_APPS": ["shop", "millpond.django"],
            "DATABASES": {"default": database or {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}},
            "TASKS": {
                "default": {
                    "BACKEND": "millpond.django.MillpondBackend",
                    "QUEUES": ["default", "slow", "emails"],
                    "OPTIONS": options,
                }
            },
        }
        Path("settings.py").write_text(f"globals().update({settings!r})")
        process = spawn(sys.executable, "-c", PRELUDE + textwrap.dedent(script), DJANGO_SETTINGS_MODULE="settings")
        assert process.wait(WAIT) == status
        return process.output()

    return run


def test_a_task_has_handles_a_service_and_runs_from_a_plain_payload(run):
    tasks = """
        import datetime

        @task
        @task_options(typed=True, on_failure=fail)
        def due(day: datetime.date) -> datetime.date:
            return day + datetime.timedelta(1)
    """
    script = """
        import logging
        logging.basicConfig()
        result = due.enqueue(datetime.date(2027, 1, 1))
        plain = backend.app.job_queue("default").send({"task": "shop.tasks.add", "args": [], "kwargs": {"a": 1, "b": 2}})
        drain("--service", "shop")
        assert due.job(result.id).result(0) == backend.job(due, result.id).result(0) == datetime.date(2027, 1, 2)
        assert (plain.result(0), plain.get().task) == (3, "shop.tasks.add")
        assert [each["annotations"]["service"] for each in backend.app.schedules()] == ["shop"]
        from django.core.management import CommandError, call_command
        pytest.raises(CommandError, call_command, "millpond_worker", service="").match("1 to 255 characters")
    """
    assert "on_failure of shop.tasks.due cannot take every call" in run(script, tasks=tasks, data_dir="data")


def test_a_command_checks_waiting_jobs_without_writes_or_signals_and_a_job_is_repaired(run, on_postgres):
    tasks = """
        from django.db import transaction
        from millpond import current_workflow
        from millpond.django import workflow

        writes = False
        step = "pay"

        @task
        @workflow
        async def order(address):
            if writes:
                await asyncio.to_thread(write)
            await current_workflow().astep(step, str, address)
            return await current_workflow().areceive_signal("go"), address

        def write():
            with transaction.atomic():
                add.enqueue(1, 2)
                get_backend().app.enqueue_all([get_backend().prepare(add, 3, 4)])
            connection.close()
    """
    script = """
        from django.core.management import CommandError, call_command
        from millpond import MillpondError
        from millpond.testing import TestServer
        import shop.tasks

        with TestServer(database=backend._database_keywords()) as server:
            handle = backend.app.job_queue("default").job(order.enqueue("bad").id)
            server.drain()
            os.remove("signals")
            shop.tasks.writes = True
            call_command("millpond_check_waiting")
            shop.tasks.step = "charge"
            with pytest.raises(CommandError) as raised:
                call_command("millpond_check_waiting", "--queue", "default")
            assert raised.value.returncode == 1 and not os.path.exists("signals")
            shop.tasks.writes = False
            handle.cancel()
            with pytest.raises(MillpondError, match="the option priority"):
                handle.retry(input=backend.prepare(order.using(priority=1), "home"))
            handle.retry(from_step="pay", input=backend.prepare(order, "home"))
            handle.send_signal("go", 1)
            server.drain()
            assert (handle.result(0), stored()) == ([1, "home"], [["home"]])
        command = [sys.executable, "-m", "django", "millpond_check_waiting"]
        assert subprocess.run(command).returncode == 2
    """
    output = run(script, on_postgres, tasks=tasks)
    for text in ("Checked 1 job, and found 0 problems", 'order: 1 job stored "pay"', "a check needs a running server"):
        assert text in output


def test_a_workflow_retries_its_steps_and_refuses_one_inside_its_own_atomic_block(run):
    tasks = """
        from django.db import transaction
        from millpond import current_workflow
        from millpond.django import workflow

        errors = [KeyError()]

        def charge():
            if errors:
                raise errors.pop()
            return (1, 2)

        @task
        @workflow(version=2)
        async def order():
            job = current_workflow()
            return [repr(await job.astep("charge", asyncio.to_thread, charge)), job.version]

        @task
        @workflow
        @transaction.atomic
        def careless():
            current_workflow().step("charge", int)

        @task
        @workflow
        def careful():
            return current_workflow().step("charge", transaction.atomic(charge))
    """
    script = """
        from millpond.testing import TestServer
        with TestServer() as server, transaction.atomic():
            results = [order.enqueue(), careless.enqueue(), careful.enqueue()]
            jobs = server.drain(raise_errors=False)
            for result in results:
                result.refresh()
        assert (results[0].return_value, results[2].return_value) == (["(1, 2)", 2], [1, 2])
        assert (jobs[0].workflow.name, jobs[1].retry_count, results[1].status) == ("shop.tasks.order", 0, "FAILED")
        assert "step 'charge' is inside atomic()" in jobs[1].output["message"]
    """
    run(script, tasks=tasks, data_dir="data")


def test_results_with_a_sender_key(run, request):
    server = SecuredServer("--data-dir", "server")
    request.addfinalizer(server.kill)
    script = f"""
        from millpond import MillpondError
        result = echo.enqueue(1)
        assert echo.get_result(result.id).args == [1]
        with pytest.raises(MillpondError, match="default"):
            backend.get_result(str(uuid.uuid4()))
        options = dict(url="{server.url}", api_key="{server.create_key(role="sender", no_payloads=True)}")
        with pytest.raises(MillpondError, match="hides payloads"):
            type(get_backend())("blind", dict(QUEUES=["slow"], OPTIONS=options)).get_result(result.id)
    """
    run(script, url=server.url, api_key=server.create_key(role="sender", queues=["slow"]))


def test_a_codec_in_the_settings_reaches_the_worker(run, server):
    class Source(str):
        __repr__ = str.__str__

    Path("mirror.py").write_text("class Mirror:\n    encode = decode = staticmethod(lambda text: text[::-1])")
    script = f"""
        from millpond import CodecError, Millpond
        result = add.enqueue("ab", "c")
        drain()
        result.refresh()
        assert (result.args, result.return_value) == (["ab", "c"], "abc")
        job = Millpond(url="{server.url}").job_queue("default").job(result.id).get()
        assert (list(job.data), job.output["$encoded"]) == (["task", "$encoded"], '"cba"')
        backend.options["codec"].decode = int
        pytest.raises(CodecError, result.refresh)
    """
    run(script, url=server.url, codec=Source("__import__('mirror').Mirror()"))


def test_a_limit_a_cost_and_a_refunded_last_attempt(run, server):
    tasks = """
        @task(queue_name="emails", takes_context=True)
        @task_options(cost=len, default_cost=4, retry_limit=1, retry_delay=3600)
        def mail(context, text):
            raise ConnectionError("refused")
    """
    script = """
        from millpond import MillpondError
        from millpond._declarations import Declarations
        from millpond._operation import run
        for options in ({"limit": "smtp"}, {"cost": len}):
            pytest.raises(MillpondError, task, task_options(**options)(add.func)).match("queue_options")
        queue = backend.app.job_queue("emails")
        mail.using(priority=1).enqueue("abc")
        queue.send({"task": "shop.tasks.mail", "args": [""]})
        run(Declarations(backend.app._client.connection, backend.app._registry.declared(["emails"])).apply(None))
        queue.fail([job.id for job in queue.fetch(2)], delay=0)
        drain()
        assert open("signals").read().split()[3::2] == ["RUNNING", "FAILED", "RUNNING", "READY"]
        assert [job.raw["cost"] for job in queue.find_jobs()] == [3, 4]
        assert backend.app.limit("smtp").get().concurrency == 2
        add.using(delete_failed_after=60).enqueue(1, 2)
        assert backend.app.job_queue("default").find_jobs()[0].raw["delete_failed_after"] == "60s"
    """
    queues = {"emails": {"limit": "smtp", "circuit_breaker": {"failures": 2}}}
    limits = {"smtp": {"max": 99, "per": 60, "concurrency": 2}}
    run(script, tasks=tasks, url=server.url, limits=limits, queue_options=queues)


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
    patch_worker(timeouts_after("hang"))
    output = run(script, data_dir="data")
    assert output.count("(millpond.W001) The periodic task shop.tasks.echo") == 1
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


def test_an_import_that_fails_after_registering_a_closure_repeats_its_error(run):
    source = (
        "from millpond.django import get_backend\n"
        "get_backend().app.task(name=__name__, queue='own')(lambda: 1)\n"
        "1 / 0\n"
    )
    Path("broken.py").write_text(source)
    script = f"""
        for _ in range(2):
            pytest.raises(ZeroDivisionError, backend.import_tasks)
        open("shop/tasks.py", "w").write({source!r})
        del sys.modules["shop.tasks"]
        for _ in range(2):
            pytest.raises(ZeroDivisionError, backend.import_tasks)
    """
    run(script, data_dir="data", imports=["broken"])


def test_a_payload_imports_nothing(run):
    Path("stranger.py").write_text("open('imported', 'w')")
    script = """
        handles = [backend.app.job_queue("default").send({"task": name}) for name in ("stranger.run", "os.getpid")]
        drain()
        for handle in handles:
            assert handle.get().state == "created"
            pytest.raises(exceptions.TaskResultDoesNotExist, backend.get_result, handle.id)
    """
    assert run(script, data_dir="data").count("there is no task") == 2
    assert not Path("imported").exists()


def test_on_postgres_a_rollback_enqueues_nothing(run, on_postgres):
    script = """
    with transaction.atomic():
        backend.app.job_queue("default").send({"args": []}, connection=connection)
        transaction.set_rollback(True)
    assert stored() == [[1, 2]]
    results = [query.enqueue("select pg_terminate_backend(pg_backend_pid())"), query.enqueue("select 1")]
    drain("--concurrency=1")
    assert [query.get_result(each.id).status for each in results] == ["FAILED", "SUCCESSFUL"]
    """
    run(ROLLBACK + script, on_postgres)


def test_another_store_can_wait_for_the_commit(run):
    script = """
    job = backend.app.job_queue("slow").prepare()
    with transaction.atomic():
        transaction.on_commit(lambda: backend.app.send_batch([job], final=job))
        backend.app.enqueue_all([])
        flow = backend.app.flow()
        flow.add("only", job)
        flow.enqueue()
        backend.app.enqueue_all([job])
    """
    output = run(ROLLBACK + script, data_dir="data", enqueue_on_commit=True)
    assert re.findall("(.*) was sent at once.*on_commit", output) == ["a flow", "a list of jobs"]


FOLLOWING = """
    from millpond import MillpondError
    app = backend.app
    mail = app.queue_task("mail", input=int, typed=False)
    job = lambda number: backend.prepare(add, number, 0)

    def numbers():
        jobs = [job for queue in app.job_queues() for job in app.job_queue(queue.name).find_jobs()]
        return sorted(job.data["args"][0] if job.queue == "default" else job.data for job in jobs)

    def send_all():
        flow = app.flow()
        in_flow = flow.add("only", job(1))
        flow.enqueue()
        batch = app.create_batch(final=job(2))
        batch.add([job(3)])
        batch.seal()
        return [in_flow, batch, *app.enqueue_all([job(4)]), mail.enqueue(5), app.send_batch([job(6)], final=job(7))]

    def clear():
        for queue in app.job_queues():
            app.job_queue(queue.name).delete()

    with transaction.atomic():
        handles = send_all()
        repr(handles), handles[0].id
        transaction.set_rollback(True)
    pytest.raises(MillpondError, handles[0].get).match("no job|not found|no queue|exist")
    pytest.raises(MillpondError, lambda: handles[1].id).match("did not commit")
    assert numbers() == []

    def broken():
        yield from map(job, range(1001))
        raise LookupError

    with transaction.atomic():
        with transaction.atomic():
            send_all()
            transaction.set_rollback(True)
        pytest.raises(LookupError, app.send_batch, broken(), final=job(0))
        handles = send_all()
        assert numbers() == []
    assert numbers() == [1, 2, 3, 4, 5, 6, 7]
    assert [(each.status().state, each.status().counts.total) for each in handles[1::3]] == [("running", 1)] * 2
    assert handles[2] == app.job_queue("default").job(handles[2].id) and handles[2].get().data["args"] == [4, 0]
    clear()

    stored_batch = app.create_batch(final=job(0))
    with transaction.atomic():
        stored_batch.add([job(1)])
        app.job_batch(stored_batch.id).seal()
        app.enqueue_all([job(2)])
        add.enqueue(3, 0)
        assert numbers() == [0]
    assert (stored(), stored_batch.status().state) == ([[number, 0] for number in range(4)], "running")
    clear()

    print("reading", flush=True)
    for commits in (True, False):
        with transaction.atomic():
            in_flow, batch, listed, stub, unread = send_all()
            assert (in_flow.get().state, batch.status().state, listed.created) == ("created", "running", True)
            assert stub.cancel() and numbers() == [1, 2, 3, 4, 5]
            transaction.set_rollback(not commits)
        assert numbers() == [1, 2, 3, 4, 5, *[6, 7] * commits]
        clear()
"""


def run_following(run, request, store, script):
    if store == "shared":
        return run(script, request.getfixturevalue("on_postgres"))
    return run(script, data_dir="data", enqueue_on_commit=True)


@pytest.mark.parametrize("store", ["shared", "on commit"])
def test_prepared_jobs_and_stubs_follow_the_transaction_unless_a_handle_is_read(run, request, store):
    output = run_following(run, request, store, FOLLOWING)
    before, _, after = output.partition("reading\n")
    assert "at once" not in before
    assert re.findall("(.*) was sent at once", after) == [
        "a flow",
        "a batch",
        "a list of jobs",
        "a job of the stub mail",
    ]


@pytest.mark.parametrize("store", ["shared", "on commit"])
def test_an_id_that_is_read_before_the_commit_is_that_of_a_stored_job(run, request, store):
    script = """
        app = backend.app
        app.declare_queue("single", policy="exclusive")
        mail = app.queue_task("mail", input=int, typed=False)
        keyed = mail.using(dedup_key="k")
        senders = [
            keyed,
            mail.using(singleton_key="t", throttle=365 * 86400),
            mail.using(singleton_key="d", debounce_delay=3600),
            app.queue_task("single", input=int, typed=False),
        ]
        for stub in senders:
            first = stub.enqueue(1)
            with transaction.atomic():
                assert stub.enqueue(2).id == first.id
                assert app.enqueue_all([backend.prepare(add, 0, 0), stub.prepare(3)])[1].id == first.id
                assert stub.enqueue(4) in {first}
        with transaction.atomic():
            unread = keyed.enqueue(5)
        assert mail.job(unread.id).get().id == keyed.enqueue(6).id
    """
    output = run_following(run, request, store, script)
    assert "a job of the stub mail was sent at once" in output


def test_middleware_that_reads_an_id_leaves_a_task_in_the_transaction(run, request):
    script = """
        app = backend.app
        seen = []
        def log_ids(*_):
            handles = yield
            seen.extend(handle.id for handle in handles or ())
        app.use(send=log_ids)
        app.job_queue("default").ensure()
        with transaction.atomic():
            flow = app.flow()
            flow.add("only", backend.prepare(add, 1, 0))
            flow.enqueue()
            result = add.enqueue(2, 0)
            transaction.set_rollback(True)
        assert (list(app.job_queue("default").find_jobs()), seen[-1]) == ([], result.id)
    """
    assert "at once" not in run_following(run, request, "shared", script)


@pytest.mark.parametrize("store", ["shared", "on commit"])
def test_a_failed_early_send_is_repeated_at_the_commit_or_the_next_read(run, request, store):
    script = """
        import itertools
        from unittest import mock
        from millpond import MillpondError
        from millpond._http.connection import Connection
        app = backend.app
        mail = app.queue_task("mail", input=int, typed=False)
        job = lambda number: backend.prepare(add, number, 0)
        add.enqueue(0, 0), mail.enqueue(0)
        count = 2
        request = Connection.request
        mock.patch("millpond._batch_send.JOBS_PER_REQUEST", 1).start()

        def fail(read, at, is_stored):
            numbers = itertools.count()

            def failing(self, *args, **options):
                is_due = next(numbers) == at
                response = (yield from request(self, *args, **options)) if is_stored or not is_due else None
                if is_due:
                    raise MillpondError("unreachable", "down")
                return response

            with mock.patch.object(Connection, "request", failing):
                pytest.raises(MillpondError, read).match("down")

        for is_read_again, is_stored in itertools.product((False, True), repeat=2):
            print("reading" * is_read_again, flush=True)
            with transaction.atomic():
                flow = app.flow()
                in_flow = flow.add("only", job(1))
                flow.enqueue()
                handles = [in_flow, mail.enqueue(2), mail.using(id=str(uuid.uuid4())).enqueue(3)]
                for handle in handles:
                    fail(handle.get, 0, is_stored)
                batches = [app.send_batch([job(4), job(5)], final=job(6)) for _ in range(2)]
                for _ in range(3):
                    batches.append(app.create_batch(final=job(6)))
                    batches[-1].add([job(4), job(5)])
                    batches[-1].seal()
                for batch, at in zip(batches, (0, 1, 1, 2, 3)):
                    fail(batch.status, at, is_stored)
                if is_read_again:
                    assert [each.created for each in handles[1:]] == [True, True]
                    assert [each.skipped_count for each in batches] == [0] * 5
            assert [each.get().state for each in handles] == ["created"] * 3
            assert [(each.status().state, each.status().counts.total) for each in batches] == [("running", 2)] * 5
            count += 18
            states = [job.state for queue in ("default", "mail") for job in app.job_queue(queue).find_jobs()]
            assert states == ["created"] * count
    """
    before, _, after = run_following(run, request, store, script).partition("reading\n")
    # Only the creation of some batches has succeeded before a failure.
    assert re.findall("(.*) was sent at once", before) == ["a batch"]
    assert re.findall("(.*) was sent at once", after) == ["a job of the stub mail"]


def test_prepared_jobs_commit_with_the_rows_or_roll_them_back(run, on_postgres):
    script = """
        query.call("create table orders (id int unique deferrable initially deferred)")
        count = lambda: len(connection.cursor().execute("select * from orders").fetchall())
        for rows, task in (("(1), (1)", add), ("(1)", add.using(retry_limit=-1))):
            with pytest.raises(Exception, match="orders_id_key|retry_limit"), transaction.atomic():
                query.call(f"insert into orders values {rows}")
                backend.app.enqueue_all([backend.prepare(task, 1, 2)])
            assert (count(), stored()) == (0, [])
    """
    run(script, on_postgres)


def test_throttles_are_per_task_and_using_gives_options(run):
    script = """
        throttled = [each.using(queue_name="default", throttle=365 * 86400) for each in (echo, query, query)]
        ids = [each.enqueue("a").id for each in throttled]
        assert ids[0] != ids[1] == ids[2]
        declared = lambda task: backend.prepare(task).fields["declared_options"]
        assert declared(flaky) == ["priority", "retry_backoff", "retry_delay", "retry_limit"]
        assert declared(flaky.using(priority=0).using(retry_limit=1)) == ["retry_backoff", "retry_delay"]
        assert declared(flaky.using(queue_name="slow")) == []
    """
    run(script, data_dir="data")


def test_a_transaction_on_a_copy_of_the_servers_database_is_refused(run, on_postgres, postgres, database, request):
    server = Server("--database-url", database)
    request.addfinalizer(server.kill)
    options = {"url": server.url, "database_alias": "default"}
    run(ROLLBACK, on_postgres, **options)
    script = """
        with pytest.raises(Exception, match="copy or branch"), transaction.atomic():
            add.enqueue(3, 4)
    """
    run(script, on_postgres | {"NAME": postgres.copy_database(database).rpartition("/")[2]}, **options)


def test_djangos_tests_use_and_drop_their_own_database(run, on_postgres, database):
    tests = f"""
        from django.test import TestCase
        from millpond.testing import TestServer
        from shop.tasks import add

        class Tests(TestCase):
            def test_plain(self):
                add.enqueue(1, 2)

        class MoreTests(TestCase):
            def test_drain(self):
                with TestServer({database!r}) as server:
                    add.enqueue(3, 4)
                    self.assertEqual(len(server.enqueued(add)), 1)
                    self.assertEqual([job.output for job in server.drain()], [7])
    """
    Path("shop/tests.py").write_text(textwrap.dedent(tests))
    migration = """
        from django.db import migrations
        from shop.tasks import add

        class Migration(migrations.Migration):
            operations = [migrations.RunPython(lambda *_: add.enqueue(0, 0))]
    """
    Path("shop/migrations").mkdir()
    Path("shop/migrations/__init__.py").touch()
    Path("shop/migrations/0001_enqueue.py").write_text(textwrap.dedent(migration))
    script = """
        subprocess.run([sys.executable, "-m", "django", "test", "shop", "--parallel=2"], check=True)
        assert backend.app.job_queues() == []
    """
    assert "Ran 2 tests" in run(script, on_postgres)


def test_wrong_settings_are_named(run):
    assert "need data_dir or url" in run("add.enqueue(1, 2)", status=1)
    assert "datadir is not among the OPTIONS" in run("", status=1, datadir="data")


def test_on_sqlite_tasks_run_one_at_a_time_and_see_the_transaction_that_enqueued_them(run):
    tasks = """
        from django.db import transaction

        @task
        def append():
            open("started", "w")
            assert connection.cursor().execute("select * from entry").fetchall()
            with transaction.atomic():
                connection.cursor().execute("select * from entry").fetchall()
                connection.cursor().execute("insert into entry values (1)")
    """
    script = """
        import sqlite3, threading, time
        connection.cursor().execute("create table entry (n)")
        with transaction.atomic():
            pytest.raises(sqlite3.OperationalError, sqlite3.connect("db", timeout=0).execute, "begin immediate")
            results = [append.enqueue() for _ in range(16)]
            (worker := threading.Thread(target=drain)).start()
            while not os.path.exists("started"):
                time.sleep(0.05)
            connection.cursor().execute("insert into entry values (0)")
        worker.join()
        assert {append.get_result(each.id).status for each in results} == {"SUCCESSFUL"}
    """
    output = run(script, tasks=tasks, data_dir="data")
    assert "one task at a time" in output and "--concurrency 1" in output


def test_processes_start_through_manage_py_and_keep_their_cache_clients(run):
    manage = """
        import sys
        from django.core.management import execute_from_command_line
        if __name__ == "__main__":
            sys.prepared = True
            execute_from_command_line()
    """
    Path("manage.py").write_text(textwrap.dedent(manage))
    tasks = """
        import sys
        from django.core.cache import caches
        clients = set()

        @task
        def count_clients():
            clients.add(caches["default"])
            return sys.prepared and len(clients)

        @task
        async def acount_clients():
            return count_clients.call()
    """
    script = """
        results = [each.enqueue() for each in [count_clients, acount_clients] * 10]
        subprocess.run([sys.executable, "manage.py", "millpond_worker", "--drain", "--concurrency=2"], check=True)
        assert max(backend.get_result(each.id).return_value for each in results) <= 2
    """
    run(script, tasks=tasks, data_dir="data")


def test_a_discovered_coroutine_of_the_sdk_reconnects(run, on_postgres):
    Path("jobs.py").write_text("import millpond\napp = millpond.Millpond(data_dir='data')\napp.autodiscover()")
    tasks = """
        from asgiref.sync import sync_to_async
        from jobs import app

        @app.task(retry_limit=0)
        async def aquery(text, is_shared):
            await sync_to_async(query.call, thread_sensitive=is_shared)(text)
    """
    script = """
        texts = ["select pg_terminate_backend(pg_backend_pid())", "select 1"]
        handles = [aquery.enqueue(text, is_shared) for is_shared in (True, False) for text in texts]
        subprocess.run([sys.executable, "-m", "millpond", "worker", "jobs", "--drain", "--concurrency=1"], check=True)
        assert [each.get().state for each in handles] == ["failed", "completed"] * 2
    """
    run(script, on_postgres, tasks=tasks)


def test_steps_and_waits_apply_inline_and_on_a_server(run):
    tasks = """
        from millpond import current_job

        @task(takes_context=True, retry_limit=1)
        def order(context):
            current_job().step("insert", query.call, "insert into orders values (1)")
            assert context.attempt == 2
            return current_job().wait_for_signal("go")

        @task
        async def review():
            job = current_job()
            return await asyncio.gather(job.astep("echo", echo.func, 1), job.asleep("nap", 3600))

        @task(queue_name="slow")
        def refund(amount):
            return [amount, current_job().failure.error["name"]]

        @task
        @task_options(on_failure=refund)
        def pay(amount):
            current_job().call("charge", get_backend().prepare(fail))
    """
    script = """
        query.call("create table orders (id int)")
        with transaction.atomic():
            result = order.enqueue()
            assert result.status == "READY"
            backend.app.job_queue("default").job(result.id).send_signal("go", 7)
        assert order.get_result(result.id).return_value == 7
        assert connection.cursor().execute("select * from orders").fetchall() == [(1,)]

        assert pay.enqueue(5).status == "FAILED"
        assert [job.output for job in backend.app.job_queue("slow").find_jobs()] == [[5, "millpond.CallError"]]

        from millpond.testing import TestServer
        os.remove("signals")
        with TestServer() as server:
            result = review.enqueue()
            server.drain()
            server.skip_sleep(result)
            server.drain()
            assert review.get_result(result.id).return_value == [1, None]
    """
    run(script, tasks=tasks, inline=True)
    assert Path("signals").read_text().split()[1::2] == ["READY", "RUNNING", "RUNNING", "SUCCESSFUL"]


def test_types_retry_rules_and_events_apply_inline(run):
    tasks = """
        import datetime

        @task(takes_context=True)
        @task_options(retry_on=KeyError)
        def next_day(context, day: datetime.date) -> datetime.date:
            return day + datetime.timedelta({3: 1}[context.attempt])

        @task
        def break_transaction():
            from django.db import transaction
            with transaction.atomic(savepoint=False):
                query.call("nonsense")
    """
    script = """
        failures = []
        backend.app.on("failed", lambda event: failures.append((event.job.retry_count, type(event.error))))
        assert next_day.enqueue(datetime.date(2027, 2, 28)).return_value == datetime.date(2027, 3, 1)
        assert next_day.enqueue(datetime.date.max).status == "FAILED"
        assert failures == [(2, OverflowError)]
        pytest.raises(TypeError, next_day.enqueue, "soon").match("the argument day is 'soon'")
        with transaction.atomic():
            assert break_transaction.enqueue().status == "FAILED" and not transaction.get_rollback()
    """
    run(script, tasks=tasks, inline=True, typed=True)
    assert Path("signals").read_text().split()[1:14:2] == ["READY", "RUNNING"] * 3 + ["SUCCESSFUL"]


def test_a_queryset_streams_into_a_batch_and_debounce_keys_are_per_task(run, on_postgres):
    Path("shop/models.py").write_text("from django.db import models\nclass User(models.Model): ...")
    guide = "".join(block for block in blocks("docs/guides/run-django-tasks.md") if "TASKS" not in block)
    script = """
        from shop.models import User
        with connection.schema_editor() as editor:
            editor.create_model(User)
        User.objects.bulk_create([User(), User()])
        async def send():
            members = (backend.prepare(echo, user.pk) async for user in User.objects.order_by("pk").aiterator())
            return await backend.app.asend_batch(members, final=backend.prepare(add, 1, 2))
        first, second = welcome_all(User.objects), asyncio.run(send())
        drain()
        assert (first.result(0), first.status().counts.completed) == (None, 2)
        assert (second.result(0), [job.output for job in second.members()]) == (3, [1, 2])
        with transaction.atomic():
            for each, value in ((query, "a"), (echo, "b"), (query, "c")):
                each.using(queue_name="default", singleton_key="k", debounce_delay=1000).enqueue(value)
        waiting = backend.app.job_queue("default").find_jobs(states=["deferred"])
        assert [job.data["args"] for job in waiting] == [["c"], ["b"]]
        with transaction.atomic():
            backend.app.send_batch([backend.prepare(echo, 1)], final=backend.prepare(echo, 2), connection=connection)
            welcome_all(User.objects)
            transaction.set_rollback(True)
        assert len(list(backend.app.job_batches())) == 2
    """
    output = run(script, on_postgres, tasks=guide.replace("django.tasks", API))
    assert "at once" not in output


def follow_the_guide(spawn):
    pieces = [block.replace("django.tasks", API) for block in blocks("docs/guides/run-django-tasks.md")]
    defaults = "INSTALLED_APPS = ['shop']\nimport pathlib\nBASE_DIR = pathlib.Path()\n"
    Path("settings.py").write_text(defaults + "".join(piece for piece in pieces if "TASKS" in piece))
    Path("shop/tasks.py").write_text("".join(piece for piece in pieces if "TASKS" not in piece))
    script = """
        result = send_welcome.enqueue(7)
        drain()
        assert send_welcome.get_result(result.id).status == "SUCCESSFUL"
        assert backend.app.job_queue("emails").job(result.id).get().retry_limit == 5
        assert len(backend.app.schedules()) == 1
        print("Django", django.__version__)
    """
    process = spawn(sys.executable, "-c", PRELUDE + textwrap.dedent(script), DJANGO_SETTINGS_MODULE="settings")
    assert process.wait(WAIT) == 0
    assert "W001" not in process.output()
    return process.output()


def test_the_guide(run, spawn):
    follow_the_guide(spawn)


def test_the_guide_on_django_6_0_and_the_error_for_an_old_backport(run, spawn):
    """Packages in the working directory take precedence over the installed ones."""
    command = [ROOT / "scripts/python-env", "older-django", "sdk/python/requirements/older-django.txt", "3.12"]
    [packages] = Path(subprocess.check_output(command, text=True, env=ENVIRONMENT).strip()).glob("lib/*/site-packages")
    for path in packages.glob("django_tasks*"):
        Path(path.name).symlink_to(path)
    output = run("", status=1, tasks="import django_tasks\ndjango_tasks.task(record)", data_dir="data")
    assert "needs django-tasks 0.12 or later, but 0.9.0" in output.splitlines()[-1]
    if django.VERSION >= (6,):
        Path("django").symlink_to(packages / "django")
        assert "Django 6.0" in follow_the_guide(spawn)


def test_a_job_that_another_client_sends_by_name_has_its_tasks_options(run):
    script = """
        from millpond import Millpond
        queue = Millpond(data_dir="data").job_queue("default")
        failing, retried = (queue.send({"task": f"shop.tasks.{name}"}) for name in ("fail", "flaky"))
        backend.app.job_queue("emails").ensure(retry_limit=5)
        drain()
        assert backend.app.job_queue("emails").get().raw["declaration"]["overrides"] == ["retry_limit"]
        assert (failing.get().state, failing.get().retry_count, retried.result(0)) == ("failed", 0, 1)
    """
    run(script, data_dir="data")


@pytest.mark.parametrize("schema_exists", [False, True])
def test_the_attached_server_assumes_djangos_role_unless_the_login_owns_its_schema(
    run, on_postgres, database, schema_exists
):
    name = on_postgres["NAME"]
    role = f"Owner of {name}"
    with psycopg.connect(database, autocommit=True) as admin:
        admin.execute(f'create role "{role}"; create role {name} login in role "{role}"')
        admin.execute(f'alter database {name} owner to "{role}"')
        if schema_exists:
            run("add.enqueue(0, 0); backend.app.job_queue('default').purge(['created'])", on_postgres | {"USER": name})
            admin.execute("select millpond.grant_access(%s)", [role])
    run(ROLLBACK, on_postgres | {"USER": name, "OPTIONS": {"assume_role": role}})
