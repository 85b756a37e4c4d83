"""`millpond dev` with a worker that reloads. `test_release.py` also follows the tutorial with the wheels."""

import os
import re
import shlex
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
from support import BINARY, ROOT, WAIT, blocks, eventually, free_port, is_running, listens, request

from millpond import Millpond

TUTORIAL = "docs/guides/get-started-with-python.md"
WORKFLOW = """
from millpond import Millpond, current_workflow

app = Millpond(data_dir="data")

@app.workflow
def trial():
    job = current_workflow()
    first = job.step("first", lambda: "RELEASE")
    job.sleep_for("nap", 3600)
    return [first, "RELEASE"]

@app.task
def release():
    return "RELEASE"
"""


@pytest.fixture
def commands(tmp_path, monkeypatch):
    """Puts `millpond` and `python` on the PATH."""
    directory = tmp_path / "bin"
    directory.mkdir()
    (directory / "millpond").symlink_to(BINARY)
    monkeypatch.setenv("PATH", f"{directory}{os.pathsep}{Path(sys.executable).parent}", prepend=os.pathsep)


def run(line):
    done = subprocess.run(shlex.split(line), capture_output=True, text=True, check=False, timeout=WAIT)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def processes_here():
    """Returns the command lines of the other processes that work in the test's directory, by their IDs."""
    found = {}
    for entry in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (entry / "cwd").readlink() == Path.cwd() and int(entry.name) != os.getpid() and is_running(entry.name):
                found[int(entry.name)] = (entry / "cmdline").read_text().split("\0")
    return found


def start(line, spawn):
    """Returns the process, and the URL of its server once the worker has connected."""
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    dev = spawn(*shlex.split(line), MILLPOND_LISTEN=f"127.0.0.1:{port}")
    eventually(lambda: dev.poll() is not None or (listens(port) and request(f"{url}/v1/workers")["workers"]))
    assert dev.poll() is None, dev.output()
    return dev, url


def press_ctrl_c(dev):
    os.killpg(dev.pid, signal.SIGINT)
    assert dev.wait(WAIT) == 0
    assert processes_here() == {}


def follow_the_tutorial(spawn):
    for name, text in zip(["tasks.py", "signup.py", "test_tasks.py"], blocks(TUTORIAL), strict=True):
        Path(name).write_text(text)
    _, develop, operate = re.findall(r"```sh\n(.*?)```", (ROOT / TUTORIAL).read_text(), re.DOTALL)
    dev, url = start(develop, spawn)
    try:
        # The default port may be taken.
        listed, result = (run(f"{line} --url {url}") for line in operate.splitlines())
        assert "tasks.send_welcome" in listed and "sent" in result
        assert "sending to ada@example.com: your trial ends in March" in dev.output()
        assert run("python signup.py") == "sent\n"
        with Millpond(url=url) as app:
            statuses = ["completed", "failed", "deferred", "completed"]
            eventually(lambda: [job.status for job in app.job_queue("emails").find_jobs()] == statuses)
    finally:
        press_ctrl_c(dev)
    assert "1 passed" in run("python -m pytest")


def test_the_tutorial(commands, spawn):
    follow_the_tutorial(spawn)


def test_an_edit_reloads_the_worker_while_a_workflow_sleeps(commands, spawn):
    def servers():
        return {pid for pid, command in processes_here().items() if Path(command[0]).name == "millpond"}

    Path("tasks.py").write_text(WORKFLOW.replace("RELEASE", "old"))
    dev, url = start("millpond dev -- python -m millpond worker tasks:app --reload", spawn)
    try:
        before = servers()
        with Millpond(data_dir="data") as app:
            handle = app.stub("tasks.trial").enqueue()
            eventually(lambda: "waiting_for" in handle.get().raw)
            Path("tasks.py").write_text(WORKFLOW.replace("RELEASE", "new"))
            eventually(lambda: app.stub("tasks.release").enqueue().result(WAIT) == "new")
            request(f"{url}/v1/jobQueues/default/jobs/{handle.id}:wake", {"name": "nap"})
            assert handle.result(WAIT) == ["old", "new"]
            assert dev.pid in before and servers() == before
    finally:
        press_ctrl_c(dev)
