"""`database_password`, on a PostgreSQL server that checks passwords."""

import os
import pickle
import sys
import threading
import time
from pathlib import Path

import psycopg
import pytest
from support import ROOT, WAIT, eventually, patch_worker, soak_only

from millpond import Millpond, MillpondError
from millpond._attached import password

# A day passes between two readings of the clock.
FAST_CLOCK = """
    import itertools
    from millpond._attached import password
    password._WALL_CLOCK, password._CHECK_INTERVAL = (itertools.count(0, 86400).__next__,), 0.02
"""
TASKS = """
import os
from pathlib import Path
from millpond import Millpond

app = Millpond(database=os.environ["STORE"], database_password=lambda: Path("token").read_text())
app.task(name="one")(lambda: 1)
"""


def token():
    return Path("token").read_text()


def passfiles():
    return list(Path(os.environ["MILLPOND_SOCKET_DIR"]).glob("*.pgpass*"))


def stored():
    return "".join(path.read_text() for path in passfiles() if path.suffix == ".pgpass")


class Login:
    """A role that owns the database, and needs a password."""

    def __init__(self, postgres, database):
        self.name = database.rpartition("/")[2]
        self.url = database.replace("postgres@", f"{self.name}@")
        self.admin = psycopg.connect(database, autocommit=True)
        self.admin.execute(f"create role {self.name} login; alter database {self.name} owner to {self.name}")
        rules = Path(postgres.directory, "data/pg_hba.conf")
        rules.write_text(f"host all {self.name} 127.0.0.1/32 scram-sha-256\n{rules.read_text()}")
        self.admin.execute("select pg_reload_conf()")
        self.rotate("fir:st \\ 'ä")
        eventually(self.needs_password)

    def needs_password(self):
        try:
            psycopg.connect(self.url).close()
        except psycopg.OperationalError:
            return True

    def rotate(self, text):
        self.admin.execute(psycopg.sql.SQL(f"alter role {self.name} password {{}}").format(text))
        Path("token.new").write_text(text)
        os.replace("token.new", "token")

    def disconnect(self):
        self.admin.execute("select pg_terminate_backend(pid) from pg_stat_activity where usename = %s", [self.name])


@pytest.fixture
def login(postgres, database):
    login = Login(postgres, database)
    yield login
    login.admin.close()


@pytest.fixture
def advance(monkeypatch):
    offsets = []
    monkeypatch.setattr(password, "_WALL_CLOCK", (lambda: time.time() + sum(offsets),))
    monkeypatch.setattr(password, "_CHECK_INTERVAL", 0.02)
    return offsets.append


def test_the_server_reconnects_with_a_rotated_password_and_the_file_is_deleted(login, advance, monkeypatch):
    monkeypatch.setenv("PGPASSWORD", "of another database")
    with Millpond(database=login.url, database_password=token, request_timeout=WAIT) as app:
        app.job_queue("q").send(1)
        [path] = passfiles()
        assert path.stat().st_mode & 0o777 == 0o600
        login.rotate("second")
        advance(60)
        eventually(lambda: stored().endswith(":second\n"))
        login.disconnect()
        assert app.job_queue("q").send(2).get().data == 2
    assert passfiles() == []


def test_a_client_of_a_shared_server_refreshes_the_file_and_leaves_it_to_its_owner(login, advance):
    with Millpond(database=login.url, database_password=token().strip) as owner:
        owner.job_queues()
        with Millpond(database=login.url, database_password=lambda: "newer") as other:
            other.job_queues()
            eventually(lambda: stored().endswith(":newer\n"))
        assert stored().endswith(":newer\n")
        with Millpond(database=login.url + "?user=other", database_password=lambda: "its own") as other:
            other.job_queues()
            eventually(lambda: sorted(stored().splitlines()) == ["*:*:*:*:its own", "*:*:*:*:newer"])
        assert stored() == "*:*:*:*:newer\n"
        passfiles()[0].unlink()
        eventually(lambda: ":fir\\:st" in stored())


NODE = """
const { Millpond } = await import(process.env.SDK)
const { PGPORT, PGUSER, TOKEN } = process.env
await Millpond.connect({ database: { host: '127.0.0.1', port: Number(PGPORT), user: PGUSER, password: () => TOKEN } })
console.log('connected')
setInterval(() => {}, 1000)
"""


@soak_only
def test_it_refreshes_the_file_of_a_server_that_node_has_started(postgres, login, spawn):
    variables = {"PGPORT": str(postgres.port), "PGUSER": login.name, "TOKEN": token()}
    node = spawn("node", "--input-type=module", "-e", NODE, SDK=str(ROOT / "sdk/typescript/dist/index.js"), **variables)
    eventually(lambda: "connected" in node.output() or node.poll() is not None)
    [path] = passfiles()
    with Millpond(database=login.url, database_password=lambda: "newer") as app:
        app.job_queues()
        eventually(lambda: path.read_text().endswith(":newer\n"))
    assert passfiles() == [path]


def test_a_worker_refreshes_the_file_for_its_supervisors_server(login, worker):
    Path("tasks.py").write_text(TASKS)
    patch_worker(FAST_CLOCK)
    process = worker(STORE=login.url)
    eventually(lambda: "working default" in process.output())
    login.rotate("second")
    eventually(lambda: stored().endswith(":second\n"))
    login.disconnect()
    with Millpond(database=login.url, request_timeout=WAIT) as app:
        assert app.job_queue("default").send({"task": "one"}).result(WAIT) == 1
    process.terminate()
    assert process.wait(WAIT) == 0
    assert stored() == ""

    os.remove("token")
    process = worker(STORE=login.url)
    assert process.wait(WAIT) == 1
    assert "database_password raised FileNotFoundError" in process.output()


@soak_only
def test_a_fork_keeps_its_parents_file_and_refreshes_it_after_the_parent_has_gone(login, spawn):
    Path("tasks.py").write_text(TASKS)
    patch_worker(FAST_CLOCK)
    source = """if True:
        import os, signal, tasks
        tasks.app.job_queues()
        if os.fork():
            os._exit(0)
        tasks.app.job_queues()
        print("forked", flush=True)
        signal.pause()
    """
    parent = spawn(sys.executable, "-c", source, STORE=login.url)
    try:
        eventually(lambda: "forked" in parent.output())
        login.rotate("second")
        eventually(lambda: stored().endswith(":second\n"))
    finally:
        os.killpg(parent.pid, 9)


def test_a_failing_function_keeps_the_last_password_and_is_tried_again(login, advance, logged):
    with pickle.loads(pickle.dumps(Millpond(database=login.url, database_password=token))) as app:
        app.job_queues()
        before = stored()
        os.remove("token")
        advance(60)
        eventually(lambda: any("database_password raised FileNotFoundError" in line for line in logged()))
        assert (stored(), app.job_queues()) == (before, [])
        login.rotate("second")
        advance(5)
        eventually(lambda: stored().endswith(":second\n"))


@pytest.mark.parametrize(
    ("function", "expected"),
    [
        (lambda: 1 / 0, "raised ZeroDivisionError"),
        (lambda: b"secret", "returned bytes"),
        (lambda: "secret\n", "expected one line"),
        (lambda: "", "empty"),
    ],
)
def test_a_function_without_a_password_fails_the_start(function, expected):
    app = Millpond(database="postgresql://u@127.0.0.1:1/d", database_password=function, request_timeout=WAIT)
    with app, pytest.raises(MillpondError, match=expected) as caught:
        app.job_queues()
    assert caught.value.code == "attach_failed" and "secret" not in str(caught.value)


def test_a_function_that_hangs_keeps_neither_a_call_nor_the_close_waiting():
    released = threading.Event()
    app = Millpond(
        database="postgresql://u@127.0.0.1:1/d", database_password=lambda: str(released.wait()), request_timeout=0.05
    )
    with app, pytest.raises(MillpondError):
        app.job_queues()
    released.set()
    eventually(lambda: not any(thread.name.startswith("millpond-password") for thread in threading.enumerate()))
    assert passfiles() == []


def test_a_call_that_hangs_does_not_end_the_refreshes(advance, monkeypatch, logged):
    monkeypatch.setattr(password, "_CALL_TIMEOUT", 0.05)
    released, answers = threading.Event(), []
    path = Path(os.environ["MILLPOND_SOCKET_DIR"], "hangs.pgpass")
    file = password.PasswordFile(path, lambda: answers[0] if answers else str(released.wait()))
    file.keep_fresh()
    try:
        eventually(lambda: any("database_password took over" in line for line in logged()))
        answers.append("later")
        eventually(lambda: advance(5) or stored().endswith(":later\n"))
    finally:
        file.close(lambda: False)
        released.set()


def test_calls_that_hang_slow_only_their_own_retries_and_only_until_one_returns(request):
    released = threading.Event()
    request.addfinalizer(released.set)
    hanging, other = password._Refresher(), password._Refresher()
    for refresher in (hanging, hanging, hanging, other):
        refresher.start_call(released.wait)
        refresher.note_try("took too long")
    assert (hanging.interval, other.interval) == (15, 5)
    hanging.start_call(lambda: None)
    hanging.note_try("raised")
    eventually(lambda: hanging.interval == 5)
    hanging.note_try(None)
    assert hanging.interval == 12


async def async_token():
    return "secret"


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"database": "host=h", "database_password": "secret"}, "is a str"),
        ({"database": "host=h", "database_password": async_token}, "is an async function"),
        ({"database": "postgresql://u:secret@h/d", "database_password": token}, "has a password"),
        ({"database": "host=h passfile=f", "database_password": token}, "has a passfile"),
        ({"data_dir": "data", "database_password": token}, "without database"),
    ],
)
def test_bad_options_are_refused(options, expected):
    with pytest.raises(MillpondError, match=expected) as caught:
        Millpond(**options)
    assert caught.value.field == "database_password" and "secret" not in str(caught.value)


@soak_only
def test_djangos_command_with_a_password_function_a_role_and_a_time_limit(postgres, login, spawn):
    pytest.importorskip("django.tasks")
    role = f"{login.name}_owner"
    login.admin.execute(f"create role {role} role {login.name}; alter database {login.name} owner to {role}")
    Path("shop.py").write_text("from django.tasks import task\n@task\ndef one(): return 1")
    Path("manage.py").write_text("from django.core import management\nmanagement.execute_from_command_line()")
    Path("settings.py").write_text(f"""if True:
        INSTALLED_APPS = ["millpond.django"]
        address = dict(HOST="127.0.0.1", PORT={postgres.port}, NAME="{login.name}", USER="{login.name}", PASSWORD="old")
        DATABASES = dict(default=dict(ENGINE="django.db.backends.postgresql", OPTIONS=dict(assume_role="{role}"), **address))
        options = dict(imports=["shop"], database_password=lambda: open("token").read())
        TASKS = dict(default=dict(BACKEND="millpond.django.MillpondBackend", OPTIONS=options))
    """)
    command = [sys.executable, "manage.py", "millpond_worker", "--drain", "--max-time=1000"]
    assert spawn(*command, DJANGO_SETTINGS_MODULE="settings").wait(WAIT) == 0
    owner = login.admin.execute("select nspowner::regrole::text from pg_namespace where nspname = 'millpond'")
    assert (owner.fetchone(), passfiles()) == ((role,), [])
