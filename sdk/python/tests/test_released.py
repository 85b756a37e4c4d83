"""The API of each release still exists, and the tasks that it stored still run."""

import json
import os
import runpy
import subprocess
import sys
from pathlib import Path
from urllib.request import Request, urlopen

import pytest
from support import BINARY, ROOT, WAIT, Server

from millpond import JobFailedError, Millpond

FIXTURES = ROOT / "testing/compat/fixtures"
RECORDERS = FIXTURES / "record"
RELEASES = ["db819ce7", "9cddc695", "02ef5819"]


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
    for release in RELEASES:
        assert breaks((FIXTURES / release / "python.txt").read_text(), current) == [], release


def test_losses_break_programs_and_additions_do_not() -> None:
    assert breaks("f: a a!", "f: a a=1 b b.key b.key!\ng:") == []
    found = breaks("f: a a=1\ng:", "f: a a=2 a.key! b b!")
    assert found == ["f has lost a=1", "f requires a.key", "f requires b", "g is gone"]


def serve(export: Path, store: str, request: pytest.FixtureRequest) -> Server:
    assert b"://" not in export.read_bytes(), "the server would deliver to an address in the export"
    flags = ["--data-dir", "data"] if store == "sqlite" else ["--database-url", request.getfixturevalue("database")]
    subprocess.run([BINARY, "import", *flags, "--from", export], check=True)
    server = Server(*flags)
    request.addfinalizer(server.kill)
    return server


def drain(server: Server, application: str) -> None:
    command = [sys.executable, "-B", "-m", "millpond", "worker", application, "--drain"]
    subprocess.run(command, cwd=RECORDERS, env=os.environ | {"MILLPOND_URL": server.url}, check=True, timeout=WAIT)


@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.parametrize("store", ["sqlite", "postgres"])
def test_tasks_that_the_release_stored_run(release: str, store: str, request: pytest.FixtureRequest) -> None:
    server = serve(FIXTURES / release / "python-export.jsonl", store, request)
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

        drain(server, "python_tasks:app")
        assert (waiting.result(WAIT), total.result(WAIT)) == (42, 10)
        # The worker recognizes the release's periodic task, which `app` does not declare.
        assert app.schedules() == []


def wake(server: Server, job_id: str, name: str) -> None:
    url = f"{server.url}/v1/jobQueues/default/jobs/{job_id}:wake"
    body = json.dumps({"name": name}).encode()
    urlopen(Request(url, body, {"content-type": "application/json"}), timeout=WAIT).close()


@pytest.mark.parametrize("release", RELEASES[1:])
@pytest.mark.parametrize("store", ["sqlite", "postgres"])
def test_suspended_jobs_resume_without_repeating_a_step(
    release: str, store: str, request: pytest.FixtureRequest
) -> None:
    server = serve(FIXTURES / release / "python-steps-export.jsonl", store, request)
    with Millpond(url=server.url) as app:
        queue = app.job_queue("default")
        keys = ("sleeping", "waiting", "timed-out", "failed", "parallel", "typed", "page", "summary")
        stored = {key: queue.find_jobs(singleton_key=key)[0] for key in keys}
        jobs = {key: queue.job(job.id) for key, job in stored.items()}
        assert all(stored[key].raw["waiting_for"] for key in ("sleeping", "waiting", "parallel", "typed", "page"))
        for key in ("timed-out", "failed"):
            assert stored[key].state == "failed"
            jobs[key].retry()
        for key in ("waiting", "timed-out", "parallel", "typed", "page"):
            jobs[key].send_signal("approval", "yes")
        for key in ("sleeping", "parallel"):
            wake(server, jobs[key].id, "pause")

        drain(server, "python_steps:app")
        # The step that failed raised its idempotency key, and now returns it.
        idempotency_key = stored["failed"].output["message"]
        before = [None, "old 1", "old 2", "timed out", "taken"]
        for key, outcome in {"sleeping": None, "waiting": "yes", "timed-out": "yes", "failed": idempotency_key}.items():
            assert jobs[key].result(WAIT) == {"before": before, "outcome": outcome, "after": ["pending", "new 3"]}
        assert jobs["parallel"].result(WAIT) == ["old slow", "old fast", "yes", "new last"]
        assert jobs["typed"].result(WAIT) == "old 2020"
        assert jobs["summary"].result(WAIT) == 3, "the member adds its two jobs once"


@pytest.mark.parametrize(("form", "store"), [("plain", "postgres"), ("encoded", "sqlite")])
def test_calls_and_failed_steps_resume(
    form: str, store: str, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = serve(FIXTURES / f"02ef5819/python-calls-{form}-export.jsonl", store, request)
    monkeypatch.setenv("CALLS_FORM", form)
    monkeypatch.setenv("MILLPOND_URL", server.url)
    with runpy.run_path(str(RECORDERS / "python_calls.py"))["app"] as app:
        orders, parts, undo = (app.job_queue(name) for name in ("default", "parts", "undo"))
        jobs = {job.raw["singleton_key"]: orders.job(job.id) for job in orders.find_jobs()}
        children = parts.find_jobs()
        (charge,) = (step for step in jobs["retrying"].steps() if step.name == "charge")
        (slow,) = (child for child in children if child.raw.get("waiting_for"))
        parts.job(slow.id).send_signal("approval")
        jobs["call-failed"].retry()
        wake(server, jobs["retrying"].id, "charge")
        jobs["racing"].send_signal("approval", "yes")
        jobs["cancelled"].cancel()

        drain(server, "python_calls:app")
        before = ["caught card", "caught ship", "old quick", "failed", "taken"]
        outcomes = {
            "calling": ["old quick", "new slow"],
            "call-failed": ["old quick", "new broken"],
            # The step raised its idempotency key, and now returns it.
            "retrying": charge.error["message"],
            "racing": "yes",
        }
        for key, outcome in outcomes.items():
            assert jobs[key].result(WAIT) == {"before": before, "outcome": outcome}
            chunks = [event.data for event in jobs[key].events() if event.type == "chunk"]
            assert chunks == ["old opening", "new ending"]
        assert len(parts.find_jobs()) == len(children), "no child is sent twice"
        clean_ups = sorted(undo.job(job.id).result(WAIT) for job in undo.find_jobs())
        assert clean_ups == ["new call-failed: failed", "new cancelled: cancelled"]
