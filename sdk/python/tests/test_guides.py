"""Runs the job recipes of docs/guides with one server and one worker.

Blocks that start with `# tasks.py` form the worker's module. The others form a program, which must print the comments
that follow its `print` calls. `test_streams.py` serves the one that starts with `# web.py`.
"""

import re
import subprocess
import sys
from pathlib import Path

from support import WAIT, blocks, eventually

# The first page defines `app`.
PAGES = [
    "run-jobs",
    "run-workers",
    "retry-with-backoff",
    "replay-dead-letters",
    "prevent-duplicate-jobs",
    "schedule-jobs",
    "run-a-flow",
    "run-a-batch",
    "run-steps",
    "call-other-tasks",
    "serve-many-tenants",
    "run-jobs-in-order",
    "limit-the-rate",
    "report-progress",
    "follow-a-job",
    "report-errors-and-log",
]


def test_the_job_recipes(server, app, worker, monkeypatch):
    tasks = program = ""
    for page in PAGES:
        examples = blocks(f"docs/guides/{page}.md")
        assert examples, page
        for block in examples:
            if block.startswith("# tasks.py\n"):
                tasks += block
            elif not block.startswith("# web.py\n"):
                program += block
    Path("tasks.py").write_text(tasks)
    Path("program.py").write_text(program)
    monkeypatch.setenv("MILLPOND_URL", server.url)
    worker("--concurrency", "8")

    printed = subprocess.check_output([sys.executable, "program.py"], text=True, timeout=WAIT)
    assert printed.splitlines() == re.findall(r"print\(.*  # (.*)", program)

    video = app.job_queue("videos").send({"task": "tasks.encode", "args": ["cat.mp4"]})
    assert video.result(WAIT) == "encoded cat.mp4"
    assert [job.data for job in app.job_queue("syncs").find_jobs()] == [{"account": 7}, {"revision": 2}]
    assert [job.data["args"] for job in app.job_queue("cleanups").find_jobs(states=["deferred"])] == [[7]]
    assert len(eventually(app.schedules)) == 1
    assert [job.data for job in app.job_queue("orders").fetch(2)] == ["charge"]
    emails = app.job_queue("emails").get().raw["spec"]
    assert (emails["rate_limit"]["max"], emails["group_rate_limit"]["max"]) == (5, 100)
