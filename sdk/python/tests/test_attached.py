import json
import os
import shutil
import signal
import socket
import struct
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import psycopg
import pytest
from support import ROOT, WAIT, Postgres, eventually, free_port, is_running, listens, request

from millpond import Millpond, MillpondError
from millpond._attached.stores import resolve


def server_pid():
    [path] = Path(os.environ["MILLPOND_SOCKET_DIR"]).glob("*.sock")
    with socket.socket(socket.AF_UNIX) as stream:
        stream.connect(str(path))
        return struct.unpack("3i", stream.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0]


@pytest.fixture(params=["data_dir", "database"])
def store(request):
    return (
        {"data_dir": "dätä dir"} if request.param == "data_dir" else {"database": request.getfixturevalue("database")}
    )


def test_the_server_is_shared_and_taken_over(store, load_tasks, worker):
    tasks = load_tasks(**store)
    running = tasks.wait.enqueue("a")
    first = server_pid()
    worker()
    eventually(Path("a.runs").exists)
    assert server_pid() == first
    tasks.app.close()
    eventually(lambda: not is_running(first))
    assert tasks.add.enqueue(1, 2).result(WAIT) == 3
    os.kill(server_pid(), signal.SIGKILL)
    Path("a.open").touch()
    assert running.result(WAIT) == "a"
    assert running.get().attempts == []


def test_a_changed_host_name_leads_to_the_same_server(monkeypatch):
    with Millpond(data_dir="data") as before:
        job = before.job_queue("mail").send(1)
        monkeypatch.setattr(socket, "gethostname", lambda: "laptop.office.test")
        with Millpond(data_dir="data") as after:
            assert after.job_queue("mail").job(job.id).get().data == 1
            before.close()
            assert after.job_queue("mail").job(job.id).get().data == 1


NODE = """
const { Millpond } = await import(process.env.SDK)
const millpond = await Millpond.connect({ [process.env.OPTION.replace('_d', 'D')]: process.env.STORE })
const tasks = millpond.jobQueue('default')
const own = millpond.jobQueue('node')
await own.ensure()
console.log('connected')
await own.work(async (job) => tasks.result((await tasks.send({ task: 'tasks.add', args: job.data })).id))
"""


def test_node_and_python_share_a_server_and_work_each_others_jobs(store, load_tasks, worker, spawn):
    tasks = load_tasks(**store)
    node = spawn("node", "--input-type=module", "-e", NODE, SDK=str(ROOT / "sdk/typescript/dist/index.js"))
    eventually(lambda: "connected" in node.output())
    shared = server_pid()
    tasks.app.job_queue("default").ensure()
    worker()
    assert tasks.app.job_queue("node").send([20, 22]).result(WAIT) == 42
    assert server_pid() == shared


def test_hosts_that_share_only_the_database_outlast_its_crash(postgres, database, load_tasks, worker):
    tasks = load_tasks(database=database)
    running = tasks.wait.enqueue("a")
    first = worker(MILLPOND_SOCKET_DIR=os.environ["MILLPOND_SOCKET_DIR"] + "/b")
    eventually(Path("a.runs").exists)
    postgres.stop()
    try:
        Path("a.open").touch()
        second = worker("--queues", "late", MILLPOND_SOCKET_DIR=os.environ["MILLPOND_SOCKET_DIR"] + "/c")
        eventually(lambda: "still trying" in first.output() and "still trying" in second.output())
    finally:
        postgres.start()
    assert running.result(WAIT) == "a"
    assert running.get().attempts == []
    assert tasks.add.using(queue="late").enqueue(1, 2).result(WAIT) == 3


def test_the_variables_of_a_servers_image_do_not_reach_an_attached_server(monkeypatch):
    for name in ("PORT_VARIABLE", "WAIT_FOR_DATABASE", "EXPECT_VOLUME"):
        monkeypatch.setenv(f"MILLPOND_{name}", "not valid")
    with Millpond(data_dir="data") as app:
        assert app.job_queues() == []


def test_a_removed_store_starts_empty(store):
    with Millpond(**store) as app:
        app.job_queue("q").send(1)
        first = server_pid()

        def drop():
            with psycopg.connect(store["database"]) as connection, suppress(psycopg.errors.DeadlockDetected):
                return connection.execute("drop schema millpond cascade")

        eventually(drop) if "database" in store else shutil.rmtree(store["data_dir"])
        eventually(lambda: not is_running(first))
        app.job_queue("q").send(2)
        assert [job.data for job in app.job_queue("q").find_jobs()] == [2]


WEB = """
import json, os
from tasks import add
add.enqueue(-1, 0)

def application(request, respond):
    handle = add.enqueue(int(request["QUERY_STRING"]), 0)
    respond("200 OK", [])
    return [json.dumps([os.getpid(), handle.get().data["args"][0]]).encode()]
"""


def test_a_preforking_server_that_connected_before_the_fork(load_tasks, spawn):
    tasks = load_tasks(data_dir="data")
    Path("web.py").write_text(WEB)
    port = free_port()
    web = spawn(sys.executable, "-m", "gunicorn", "--preload", "-w3", "--max-requests=40", f"-b127.0.0.1:{port}", "web")
    eventually(lambda: listens(port))
    first = server_pid()
    with ThreadPoolExecutor(8) as threads:
        replies = list(threads.map(lambda n: request(f"http://127.0.0.1:{port}/?{n}"), range(200)))
    assert [n for _, n in replies] == list(range(200))
    assert len({pid for pid, _ in replies}) >= 5
    assert server_pid() == first
    web.terminate()
    eventually(lambda: not is_running(first))
    assert len({job.id for job in tasks.app.job_queue("default").find_jobs()}) == 201


def test_a_forked_process_does_not_keep_its_parents_server(load_tasks, spawn):
    load_tasks(data_dir="data")
    source = "import os, signal, tasks; tasks.pid.enqueue(); os.fork() or print('forked', flush=True); signal.pause()"
    parent = spawn(sys.executable, "-c", source)
    eventually(lambda: "forked" in parent.output())
    first = server_pid()
    parent.kill()
    eventually(lambda: not is_running(first))
    os.killpg(parent.pid, signal.SIGKILL)


def test_a_server_that_cannot_start_says_why(postgres, monkeypatch):
    def refused(expected, **store):
        with Millpond(**store, request_timeout=3600) as app, pytest.raises(MillpondError, match=expected) as caught:
            app.job_queues()
        assert caught.value.code == "attach_failed"

    refused('"missing" does not exist', database=postgres.url("missing"))
    monkeypatch.setenv("PGSSLMODE", "require")
    refused("TLS", database=postgres.url())
    monkeypatch.setenv("MILLPOND_BINARY", shutil.which("false"))
    refused("exited before it listened", data_dir="data")
    monkeypatch.delenv("MILLPOND_BINARY")
    monkeypatch.setenv("PATH", "")
    refused("install the millpond_bin wheel", data_dir="data")
    os.chmod(os.environ["MILLPOND_SOCKET_DIR"], 0o777)
    refused("mode 0700", data_dir="data")
    monkeypatch.setenv("AWS_LAMBDA_FUNCTION_NAME", "f")
    refused("serverless", data_dir="data")


@pytest.mark.parametrize(
    ("failure", "is_retried"),
    [
        ({"message": "reworded", "cause": "unreachable"}, True),
        ({"message": "another process serves it"}, True),
        ({"message": "MaxClientsInSessionMode: max clients reached (SQLSTATE XX000)"}, True),
        ({"message": "cannot read /another process", "cause": "other"}, False),
    ],
)
def test_a_start_is_retried_by_its_cause_or_else_by_its_message(failure, is_retried, monkeypatch, tmp_path):
    status = json.dumps({"status": "failed", **failure})
    fails_once = tmp_path / "fails-once"
    fails_once.write_text(
        f"""#!/bin/sh
        [ -e "$0.ran" ] && exec "{os.environ["MILLPOND_BINARY"]}" "$@"
        touch "$0.ran"; echo '{status}'"""
    )
    fails_once.chmod(0o700)
    monkeypatch.setenv("MILLPOND_BINARY", str(fails_once))
    with Millpond(data_dir="data", request_timeout=WAIT) as app:
        if is_retried:
            assert app.job_queues() == []
        else:
            with pytest.raises(MillpondError, match=failure["message"]):
                app.job_queues()


def test_authorities_are_found_where_libpq_finds_them(request, monkeypatch, tmp_path):
    postgres = Postgres()
    request.addfinalizer(postgres.remove)
    data = Path(postgres.directory, "data")
    for name in ("server", "other"):
        command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name}"
        command += f" -addext subjectAltName=IP:127.0.0.1 -keyout data/{name}.key -out data/{name}.crt"
        subprocess.run(command.split(), check=True, **postgres.account)
    postgres.stop()
    (data / "postgresql.auto.conf").write_text("ssl = on")
    postgres.start()
    monkeypatch.setenv("HOME", str(tmp_path))

    def connect(query):
        with Millpond(database=f"{postgres.url()}?{query}") as app:
            app.job_queues()

    def refused(query):
        with pytest.raises(MillpondError, match="invalid peer certificate"):
            connect(query)

    refused("sslmode=verify-full")
    monkeypatch.setenv("SSL_CERT_FILE", str(data / "server.crt"))
    connect("sslmode=verify-full")
    connect("sslrootcert=system")
    os.mkdir(".postgresql")
    shutil.copy(data / "other.crt", ".postgresql/root.crt")
    refused("sslmode=require")
    shutil.copy(data / "server.crt", ".postgresql/root.crt")
    connect("sslmode=verify-ca")
    refused(f"sslmode=verify-full&sslrootcert={data}/other.crt")


@pytest.mark.parametrize(
    "text",
    [
        "postgresql://u:p%40+%27@db:6/shop?sslmode=require&options=-c%20a%3Db",
        "postgres://u@[::1]:7,b:8/d",
        "postgresql:///d?host=/run/x&user=u",
        r"host = h password='a \' \\ b' user=u dbname=d",
    ],
)
def test_database_addresses_mean_what_they_do_in_libpq(text):
    assert resolve(text) == {"port": "5432"} | psycopg.conninfo.conninfo_to_dict(text)
