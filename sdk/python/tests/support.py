"""Real servers, a proxy that injects faults, and waiting."""

import glob
import http.client
import http.server
import json
import os
import pwd
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import textwrap
import threading
import time
import urllib.request
from contextlib import suppress
from pathlib import Path

import psycopg
import pytest

from millpond import JobFailedError

ROOT = Path(__file__).parents[3]
BINARY = os.environ.get("MILLPOND_BINARY") or str(ROOT / "target/release/millpond")
# The release binary is static, and ignores LD_PRELOAD.
DYNAMIC_BINARY = str(ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/millpond")
# It only detects a hang.
WAIT = 120
soak_only = pytest.mark.skipif("MILLPOND_SOAK" not in os.environ, reason="scripts/soak/run runs it")
# Source with which a worker waits for its tasks' clean-up and for their release, however slow the machine is.
UNHURRIED_STOP = f"""
    assert process._CANCEL_WAIT < process.INTERRUPT_WAIT, "a task would be killed before it gets its exception"
    interrupt = process.Process.interrupt
    process.Process.interrupt = lambda self, cause, *_: interrupt(self, cause, {WAIT})
    supervisor._STOP_MARGIN = {WAIT}
"""


def eventually(check):
    deadline = time.monotonic() + WAIT
    while not (value := check()):
        assert time.monotonic() < deadline, "the condition was never met"
        time.sleep(0.05)
    return value


def runs(name):
    """Returns the processes in which a sample task has recorded this name."""
    path = Path(f"{name}.runs")
    return [int(pid) for pid in path.read_text().split()] if path.exists() else []


def started(name, count=1):
    return eventually(lambda: runs(name)[count - 1 :])[0]


def finish(name):
    Path(f"{name}.open").write_text("")


def extend_tasks(source):
    """Appends to the module that workers import."""
    with open("tasks.py", "a") as file:
        print(textwrap.dedent(source), file=file)


def patch_worker(source):
    """Runs this at the start of every interpreter, because a supervisor does not import the application."""
    Path("patches").mkdir(exist_ok=True)
    with open("patches/sitecustomize.py", "a") as file:
        print("from millpond._worker import child, log_relay, pool, process, supervisor", file=file)
        print(textwrap.dedent(source), file=file)


def movable_clock(*modules):
    """Gives these modules of the worker a clock that the returned function advances by whole seconds."""
    Path("clock").touch()
    patch_worker(f"""
        import importlib, os, time
        for name in {modules!r}:
            module = importlib.import_module(f"millpond._worker.{{name}}")
            module.now = lambda: time.monotonic() + os.path.getsize({os.path.abspath("clock")!r})
    """)
    return lambda seconds: os.truncate("clock", os.path.getsize("clock") + seconds)


def timeouts_after(name):
    """Returns source with which a worker times out no task until one has recorded this name."""
    return f"""
        import os
        from millpond._worker.process import Process
        check_slot = Process._check_slot
        Process._check_slot = lambda *args: os.path.exists("{name}.runs") and check_slot(*args)
    """


def failure(handle):
    try:
        result = handle.result(WAIT)
    except JobFailedError as error:
        return error.output
    raise AssertionError(f"the job returned {result!r}")


def ran_once(handle):
    handle.result(WAIT)
    job = handle.get()
    return (job.retry_count, job.attempts) == (0, [])


def shown(events):
    """Returns the chunks that a viewer is left with."""
    chunks = []
    for event in events:
        if event.type == "chunk":
            chunks.append(event)
        elif event.type == "discard":
            chunks = [chunk for chunk in chunks if not event.covers(chunk)]
    return [chunk.data for chunk in chunks]


def blocks(page):
    return re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)


def free_port():
    """Leaves the port in TIME_WAIT: a server can listen on it, but Linux does not choose it for another test."""
    with socket.create_server(("127.0.0.1", 0)) as probe, socket.create_connection(probe.getsockname()):
        probe.accept()[0].close()
        return probe.getsockname()[1]


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def is_running(pid):
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    return False


def request(url, body=None, **headers):
    data = None if body is None else json.dumps(body).encode()
    with urllib.request.urlopen(
        urllib.request.Request(url, data, {"content-type": "application/json", **headers}), timeout=WAIT
    ) as reply:
        return json.load(reply)


class Server:
    def __init__(self, *arguments):
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.command = [BINARY, "serve", "--listen", f"127.0.0.1:{self.port}", "--log", "off", *arguments]
        self.start()

    def start(self, **variables):
        self.process = subprocess.Popen(self.command, stdout=subprocess.DEVNULL, env=os.environ | variables)
        eventually(lambda: listens(self.port))

    def restart(self, *, seconds_ahead):
        """Sets the wall clock ahead with the library of `faketime`. The command would stay as the server's parent."""
        library = subprocess.check_output(["faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD"], text=True)
        self.kill()
        self.command[0] = DYNAMIC_BINARY
        self.start(LD_PRELOAD=library.strip(), FAKETIME=f"+{seconds_ahead}", FAKETIME_DONT_FAKE_MONOTONIC="1")

    def kill(self):
        self.process.kill()
        self.process.wait()


class SecuredServer(Server):
    ADMIN_KEY = "the-admin-key-of-a-test"

    def __init__(self, *arguments):
        Path("admin.key").write_text(self.ADMIN_KEY)
        super().__init__("--admin-key-file", "admin.key", *arguments)

    def create_key(self, **fields):
        return request(f"{self.url}/v1/keys", fields, authorization=f"Bearer {self.ADMIN_KEY}")["secret"]


class Postgres:
    def __init__(self, fsync="off"):
        self.directory = tempfile.mkdtemp()
        self.port = free_port()
        self.fsync = fsync
        self.count = 0
        self.account = {"cwd": self.directory, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        if os.getuid() == 0:
            user = pwd.getpwnam("nobody")
            os.chown(self.directory, user.pw_uid, user.pw_gid)
            self.account |= {"user": user.pw_uid, "group": user.pw_gid}
        options = ["-D", "data", "-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale", "C", "--no-sync"]
        subprocess.run([self.program("initdb"), *options], check=True, **self.account)
        self.start()

    @staticmethod
    def program(name):
        directory = os.environ.get("MILLPOND_TEST_POSTGRES_BIN") or max(
            glob.glob("/usr/lib/postgresql/*/bin"), default=""
        )
        return os.path.join(directory, name)

    def url(self, name="postgres"):
        return f"postgresql://postgres@127.0.0.1:{self.port}/{name}"

    def start(self):
        options = ["-D", "data", "-p", str(self.port), "-h", "127.0.0.1", "-k", "", "-c", f"fsync={self.fsync}"]
        self.process = subprocess.Popen([self.program("postgres"), *options], **self.account)

        def accepts():
            with suppress(psycopg.OperationalError), psycopg.connect(self.url()):
                return True

        eventually(accepts)

    def create_database(self):
        self.count += 1
        with psycopg.connect(self.url(), autocommit=True) as connection:
            connection.execute(f"create database test_{self.count}")
        return self.url(f"test_{self.count}")

    def copy_database(self, url):
        copy = self.create_database()
        dump = subprocess.check_output([self.program("pg_dump"), url])
        subprocess.check_output([self.program("psql"), copy], input=dump)
        return copy

    def stop(self):
        self.process.send_signal(signal.SIGQUIT)
        self.process.wait()

    def remove(self):
        self.stop()
        shutil.rmtree(self.directory)


class Proxy(http.server.ThreadingHTTPServer):
    """`before(path, body)` can return a response. If `after(path, response)` is true, the response is lost."""

    request_queue_size = 128

    def __init__(self, server):
        super().__init__(("127.0.0.1", 0), Forwarder)
        self.url = f"http://127.0.0.1:{self.server_port}/prefix"
        self.target = server.port
        self.paths = []
        self.before = self.after = lambda *_: None
        self.connections = set()
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()

    def process_request(self, request, client_address):
        self.connections.add(request)
        super().process_request(request, client_address)

    def close_request(self, request):
        super().close_request(request)
        self.connections.discard(request)

    def wait_until_idle(self):
        """A request that its client has dropped, such as a worker's last watch, can still be on its way."""
        eventually(lambda: not self.connections)

    def lose_once(self, suffix, containing=b""):
        lost = []

        def after(path, response):
            if not lost and path.endswith(suffix) and containing in response:
                lost.append(path)
                return True

        self.after = after
        return lost


class Forwarder(http.server.BaseHTTPRequestHandler):
    def forward(self):
        proxy, path = self.server, self.path.removeprefix("/prefix")
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        proxy.paths.append(path)
        with suppress(OSError):
            if not (response := proxy.before(path, body)):
                upstream = http.client.HTTPConnection("127.0.0.1", proxy.target)
                upstream.request(self.command, path, body, dict(self.headers))
                reply = upstream.getresponse()
                response = reply.status, reply.read()
                upstream.close()
                if proxy.after(path, response[1]):
                    return
            self.send_response_only(response[0])
            self.send_header("content-length", str(len(response[1])))
            self.end_headers()
            self.wfile.write(response[1])

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = forward


def unknown_field(field):
    """Returns the response of a server that is older than the field."""
    return 400, json.dumps({"code": "unknown_field", "field": field, "effect": "none"}).encode()
