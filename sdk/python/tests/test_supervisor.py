"""The copies of the application that a worker holds, and what a supervisor without one still takes from it."""

import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from support import (
    WAIT,
    Forwarder,
    Server,
    eventually,
    extend_tasks,
    finish,
    is_running,
    patch_worker,
    ran_once,
    runs,
    started,
)

# Each import records how many copies exist. The kernel drops the lock with the interpreter, also at an `exec`.
MODEL = """
import fcntl, itertools

for copies in itertools.count(1):
    weights = open(f"copy-{copies}", "w")
    try:
        fcntl.flock(weights, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        continue
    break
with open("copies.runs", "a") as file:
    print(copies, file=file)
"""
LOGGING = """
    import json, logging

    class AsJson(logging.Formatter):
        def format(self, record):
            return json.dumps([record.process, record.getMessage()])

    handler = logging.FileHandler("log")
    handler.setFormatter(AsJson())
    logging.getLogger("millpond").addHandler(handler)
"""


def logged(process):
    return [text for pid, text in map(json.loads, Path("log").read_text().splitlines()) if pid == process.pid]


@pytest.mark.parametrize("flags", [[], ["--max-tasks-per-process=1"], ["--max-memory-per-process=1MB"]])
def test_one_process_means_one_copy(tasks, worker, flags):
    extend_tasks(MODEL)
    worker(*flags)
    for _ in range(2):
        tasks.pid.enqueue().result(WAIT)
    assert max(runs("copies")) == 1


@pytest.fixture
def django_job(app, server, monkeypatch):
    pytest.importorskip("django.tasks")
    backend = {"BACKEND": "millpond.django.MillpondBackend", "OPTIONS": {"url": server.url}}
    Path("settings.py").write_text(f"INSTALLED_APPS = ['millpond.django', 'shop']\nTASKS = {{'default': {backend}}}")
    Path("manage.py").write_text("from django.core import management\nmanagement.execute_from_command_line()")
    Path("shop").mkdir()
    Path("shop/__init__.py").write_text(MODEL)
    Path("shop/tasks.py").write_text("from django.tasks import task\n@task\ndef predict(): return 7")
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    return app.job_queue("default").send({"task": "shop.tasks.predict"})


@pytest.mark.parametrize("flags", [[], ["--reload"]])
def test_djangos_command_drops_the_copy_of_its_set_up(app, django_job, spawn, flags):
    process = spawn(sys.executable, "manage.py", "millpond_worker", *flags)
    assert (django_job.result(WAIT), max(runs("copies"))) == (7, 1)
    assert "manage.py\0millpond_worker" in Path(f"/proc/{process.pid}/cmdline").read_text()
    [listed] = eventually(app.workers)
    process.kill()
    eventually(lambda: not is_running(listed["process_id"]))


def test_call_command_returns_to_its_caller(django_job, spawn):
    program = (
        "import django.core.management as m; m.django.setup(); m.call_command('millpond_worker', drain=True); exit(5)"
    )
    assert spawn(sys.executable, "-c", program).wait(WAIT) == 5
    assert django_job.result(0) == 7


def test_a_crash_adds_one_copy_until_its_jobs_have_run(tasks, worker):
    extend_tasks(MODEL)
    handles = {name: tasks.wait.enqueue(name) for name in "abcde"}
    worker()
    [shared] = set(map(started, handles))
    os.kill(shared, signal.SIGKILL)
    alone = started("e", 2)
    assert tasks.pid.enqueue().result(WAIT) != alone
    for name in handles:
        finish(name)
    assert all(map(ran_once, handles.values()))
    assert {started(name, 2) for name in handles} == {alone}
    eventually(lambda: not is_running(alone))
    assert max(runs("copies")) == 2


def test_a_retired_process_whose_task_awaits_another_job_gets_a_stand_in(tasks, worker):
    patch_worker("process._STALL_WAIT = 0.1")
    extend_tasks(f"app.task(name='parent')(lambda: add.enqueue(1, 2).result({WAIT}))")
    worker("--max-tasks-per-process", "1")
    assert tasks.app.job_queue("default").send({"task": "parent"}).result(WAIT) == 3


def test_stand_ins_get_stand_ins_until_every_slot_is_used(tasks, worker):
    patch_worker("process._STALL_WAIT = -1")
    extend_tasks(MODEL)
    handles = {name: tasks.wait.enqueue(name) for name in "abc"}
    process = worker("--max-tasks-per-process", "1", "--concurrency", "3")
    assert len(set(map(started, handles))) == 3
    for name in handles:
        finish(name)
    assert all(map(ran_once, handles.values()))
    assert "grows to 3 processes" in process.output() and "grows to 4" not in process.output()
    assert max(runs("copies")) == 3


@pytest.mark.parametrize("inherited", [signal.SIG_DFL, signal.SIG_IGN], ids=["plain", "nohup"])
def test_signals_reach_the_handlers_that_the_import_has_installed(tasks, worker, request, inherited):
    before = signal.signal(signal.SIGHUP, inherited)
    request.addfinalizer(lambda: signal.signal(signal.SIGHUP, before))
    extend_tasks("""
        import faulthandler, signal
        faulthandler.register(signal.SIGUSR1)
        signal.signal(signal.SIGHUP, lambda *_: print("rotated"))
    """)
    handle = tasks.wait.enqueue("a")
    process = worker()
    first = started("a")
    for number, text in [(signal.SIGUSR1, "most recent call first"), (signal.SIGHUP, "rotated")]:
        # This one has no handler.
        process.send_signal(signal.SIGUSR2)
        process.send_signal(number)
        eventually(lambda text=text: text in process.output())
    finish("a")
    assert ran_once(handle) and tasks.pid.enqueue().result(WAIT) == first


@pytest.mark.parametrize("concurrency", ["1", "2"])
def test_an_idle_process_handles_a_signal_that_reaches_another_thread(tasks, worker, concurrency):
    # The kernel chooses another thread when the main one already has a signal pending.
    extend_tasks("""
        import signal, threading
        signal.signal(signal.SIGHUP, lambda *_: record("handled"))

        def receive():
            wait("signal")
            signal.pthread_kill(threading.get_ident(), signal.SIGHUP)

        threading.Thread(target=receive, daemon=True).start()
    """)
    worker("--concurrency", concurrency)
    first = tasks.pid.enqueue().result(WAIT)
    finish("signal")
    assert started("handled") == first


def test_the_reloader_holds_no_copy_and_forwards_signals_which_a_starting_worker_survives(tasks, worker):
    patch_worker("""
        import os, signal
        from millpond._worker.reload import has_reloader
        if has_reloader():
            os.kill(os.getpid(), signal.SIGUSR1)
    """)
    extend_tasks(MODEL)
    extend_tasks("""
        import signal
        for number in (signal.SIGUSR1, signal.SIGUSR2):
            signal.signal(number, lambda number, _: record(signal.Signals(number).name))
    """)
    process = worker("--reload")
    first = tasks.pid.enqueue().result(WAIT)
    for number in (signal.SIGUSR1, signal.SIGUSR2):
        process.send_signal(number)
        assert started(number.name) == first
    assert (tasks.pid.enqueue().result(WAIT), max(runs("copies")), process.poll()) == (first, 1, None)


@pytest.mark.parametrize("processes", ["1", "2"])
def test_the_applications_handlers_get_the_supervisors_records_up_to_the_last(tasks, worker, processes):
    patch_worker(f"pool._LAST_RECORDS_WAIT = log_relay._DELAY_MAX = {WAIT}")
    extend_tasks(LOGGING)
    process = worker("--processes", processes)
    started("startup", int(processes))
    tasks.pid.enqueue().result(WAIT)
    process.terminate()
    assert (process.wait(WAIT), process.output()) == (0, "")
    assert logged(process)[0].startswith("working default") and logged(process)[-1] == "stopped"
    assert not any(map(is_running, runs("startup")))


def test_they_also_get_those_that_follow_the_end_of_the_last_process(tasks, worker):
    patch_worker(f"pool._LAST_RECORDS_WAIT = log_relay._DELAY_MAX = supervisor._STOP_MARGIN = {WAIT}")
    extend_tasks(LOGGING)
    process = worker("--shutdown-timeout", "0")
    tasks.hold_gil.enqueue("a")
    started("a")
    process.terminate()
    assert (process.wait(WAIT), process.output(), len(runs("startup"))) == (0, "", 1)
    assert "returns to its queue" in logged(process)[-2]


def test_a_record_that_no_process_can_handle_goes_to_stderr(tasks, worker):
    patch_worker("log_relay._DELAY_MAX = 0")
    extend_tasks(LOGGING)
    process = worker()
    first = tasks.pid.enqueue().result(WAIT)
    extend_tasks("wait('import')")
    os.kill(first, signal.SIGKILL)
    eventually(lambda: "killed by signal 9" in process.output())
    finish("import")
    eventually(lambda: "killed by signal 9" in str(logged(process)))


def test_sentry_gets_the_supervisors_errors(tasks, worker):
    extend_tasks("""
        import sentry_sdk
        from sentry_sdk.integrations.logging import LoggingIntegration

        class ToOutput(sentry_sdk.transport.Transport):
            def capture_envelope(self, envelope):
                print("Sentry:", envelope.get_event()["logentry"]["message"])

        errors = LoggingIntegration(level=None, event_level=40)
        sentry_sdk.init(transport=ToOutput(), integrations=[errors], auto_enabling_integrations=False)
    """)
    process = worker()
    os.kill(tasks.pid.enqueue().result(WAIT), signal.SIGKILL)
    eventually(lambda: "Sentry: process %d %s while it ran %s" in process.output())


def test_the_supervisor_uses_the_applications_key_and_environment(worker, proxy, monkeypatch):
    seen = []
    monkeypatch.setattr(Forwarder, "do_GET", lambda self: seen.append((self.path, self.headers["authorization"])))
    options = {"url": proxy.url, "api_key": "secret", "environment": "orgs/a/projects/b/envs/c"}
    Path("tasks.py").write_text(f"import millpond\napp = millpond.Millpond(**{options})\napp.task(lambda: None)")
    worker()
    assert eventually(lambda: seen)[0] == ("/prefix/v1/orgs/a/projects/b/envs/c/jobQueues?page_size=1", "Bearer secret")


@pytest.mark.parametrize(
    "source",
    [
        "os.chdir('trusted'); os.environ['SSL_CERT_FILE'] = 'cert'",
        "import truststore; truststore.inject_into_ssl()",
    ],
)
def test_the_supervisor_trusts_the_certificates_that_the_import_has_chosen(request, tasks, worker, source):
    Path("trusted").mkdir()
    options = "-newkey rsa:2048 -nodes -keyout key -out trusted/cert -subj /CN=a -addext subjectAltName=IP:127.0.0.1"
    subprocess.run(["openssl", "req", "-x509", *options.split()], check=True, capture_output=True)
    server = Server("--data-dir", "data", "--tls-cert", "trusted/cert", "--tls-key", "key")
    request.addfinalizer(server.kill)
    # Stands in for the system's store, which only truststore reads.
    patch_worker("import truststore._openssl as store; store._CA_FILE_CANDIDATES[:] = ['trusted/cert']")
    extend_tasks(source)
    process = worker("--drain", STORE=f"https://127.0.0.1:{server.port}", SSL_CERT_DIR="none")
    assert process.wait(WAIT) == 0


def test_the_supervisor_logs_in_the_time_zone_that_the_import_has_set(tasks, worker):
    patch_worker("log_relay.default_handler.formatter.datefmt = '%z'")
    extend_tasks("os.environ['TZ'] = 'JST-9'; time.tzset()")
    process = worker("--drain", TZ="UTC")
    assert process.wait(WAIT) == 0
    assert {line.split()[0] for line in process.output().splitlines()} == {"+0900"}


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_slow_first_import_is_reported_and_a_signal_ends_it(tasks, worker, number):
    patch_worker("from millpond._worker import launch; launch.IMPORT_WAIT = 0.1")
    extend_tasks("wait('import')")
    process = worker()
    first = started("import")
    eventually(lambda: f"process {first} is still importing" in process.output())
    process.send_signal(number)
    assert process.wait(WAIT) == 0 and "Traceback" not in process.output()
    eventually(lambda: not is_running(first))


def test_the_supervisor_runs_the_attached_server_with_the_variables_that_the_import_has_set(load_tasks, worker):
    load_tasks(data_dir="data")
    extend_tasks(f"os.environ['MILLPOND_BINARY'] = {os.environ['MILLPOND_BINARY']!r}\nwait.enqueue('a')")
    process = worker(MILLPOND_BINARY="/nonexistent")
    started("a")
    children = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
    assert any("--attached" in Path(f"/proc/{child}/cmdline").read_text() for child in children)


@pytest.mark.parametrize(
    ("source", "code", "text"),
    [
        ("1 / 0", 1, "ZeroDivisionError"),
        ("print('no'); sys.exit(3)", 3, "no"),
        ("os.kill(os.getpid(), 9)", 1, "by signal 9"),
    ],
)
def test_an_import_that_fails_ends_the_worker_and_is_reported_once(tasks, worker, source, code, text):
    extend_tasks(source)
    process = worker("--processes", "2")
    assert (process.wait(WAIT), process.output().count(text)) == (code, 1)


def test_a_reload_lets_a_task_and_its_async_listener_finish(tasks, worker):
    extend_tasks("""
        @app.on("completed")
        async def listen(_):
            await asyncio.to_thread(wait, "listener")
    """)
    process = worker("--reload", "--shutdown-timeout", "1000")
    handle = tasks.wait.enqueue("a")
    first = started("a")
    extend_tasks("pass")
    eventually(lambda: "stopping" in process.output())
    finish("a")
    assert ran_once(handle) and started("listener") == first
    finish("listener")
    assert started("listener-end") == first != tasks.pid.enqueue().result(WAIT)


@pytest.mark.parametrize("flags", [[], ["--reload"]])
def test_process_1_reaps_the_orphans_of_tasks(tasks, spawn, flags):
    namespace = ["unshare", "--user", "--map-root-user", "--pid", "--fork", "--mount-proc", "--kill-child"]
    if not shutil.which("unshare") or subprocess.run([*namespace, "true"], check=False).returncode:
        pytest.skip("it needs a PID namespace")
    extend_tasks("""
        @app.task
        def orphan():
            pid = int(subprocess.check_output("sleep 0.1 & echo $!", shell=True))
            while Path(f"/proc/{pid}").exists():
                time.sleep(0.02)
    """)
    spawn(*namespace, sys.executable, "-m", "millpond", "worker", "tasks:app", *flags)
    assert tasks.app.stub("tasks.orphan").enqueue().result(WAIT) is None
