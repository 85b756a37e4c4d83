"""The API of 0.3.0 still exists, and the tasks that it stored still run."""

import os
import subprocess
import sys

import pytest
from support import BINARY, ROOT, WAIT, Server

from millpond import JobFailedError, Millpond

RECORDERS = ROOT / "testing/compat/fixtures/record"
RELEASE = ROOT / "testing/compat/fixtures/db819ce7"


def breaks(released: str, current: str) -> list[str]:
    """Compares two listings of `python_api.py`."""
    old, new = (
        {name: set(facts.split()) for name, facts in (line.split(":", 1) for line in text.splitlines())}
        for text in (released, current)
    )
    found = [f"{name} is gone" for name in old.keys() - new.keys()]
    for name in old.keys() & new.keys():
        found += [f"{name} has lost {fact}" for fact in old[name] - new[name] if not fact.endswith("!")]
        for fact in new[name] - old[name]:
            # A new option can have required keys of its own.
            if fact.endswith("!") and fact.rpartition(".")[0] in {"", *old[name]}:
                found.append(f"{name} requires {fact[:-1]}")
    return sorted(found)


def test_every_released_name_parameter_and_flag_still_exists() -> None:
    current = subprocess.check_output([sys.executable, RECORDERS / "python_api.py"], text=True)
    assert breaks((RELEASE / "python.txt").read_text(), current) == []


def test_losses_break_programs_and_additions_do_not() -> None:
    assert breaks("f: a a!", "f: a a=1 b b.key b.key!\ng:") == []
    found = breaks("f: a a=1\ng:", "f: a a=2 a.key! b b!")
    assert found == ["f has lost a=1", "f requires a.key", "f requires b", "g is gone"]


@pytest.mark.parametrize("store", ["sqlite", "postgres"])
def test_tasks_that_the_release_stored_run(store: str, request: pytest.FixtureRequest) -> None:
    flags = ["--data-dir", "data"] if store == "sqlite" else ["--database-url", request.getfixturevalue("database")]
    subprocess.run([BINARY, "import", *flags, "--from", RELEASE / "python-export.jsonl"], check=True)
    server = Server(*flags)
    request.addfinalizer(server.kill)
    with Millpond(url=server.url) as app:
        queue = app.job_queue("default")
        completed, failed, waiting, total = (
            queue.job(queue.find_jobs(singleton_key=key)[0].id) for key in ("completed", "failed", "waiting", "total")
        )
        job = completed.get()
        assert (completed.result(), job.progress, job.logs) == (2, {"n": 1}, ["multiplying 1"])
        with pytest.raises(JobFailedError, match="exploded"):
            failed.result()
        assert queue.send(None, dedup_key="once").id == waiting.id
        assert len(app.schedules()) == 1

        command = [sys.executable, "-B", "-m", "millpond", "worker", "python_tasks:app", "--drain"]
        subprocess.run(command, cwd=RECORDERS, env=os.environ | {"MILLPOND_URL": server.url}, check=True, timeout=WAIT)
        assert (waiting.result(WAIT), total.result(WAIT)) == (42, 10)
        # The worker recognizes the release's periodic task, which `app` does not declare.
        assert app.schedules() == []
