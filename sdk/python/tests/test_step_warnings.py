"""Where a task's steps may have gone wrong, the job keeps a warning that names workflows."""

import asyncio
import json
from contextlib import suppress
from typing import Any

import pytest
from freezegun import freeze_time
from simulation import Simulation
from support import WAIT, extend_tasks, unknown_field

from millpond import current_job, current_step


class PartlyRejected(Exception):
    def __init__(self, rejected):
        super().__init__(f"{len(rejected)} rows were rejected")
        self.rejected = rejected


class Reply:
    pass


def reject(rows):
    raise PartlyRejected(rows)


@pytest.mark.parametrize(("count", "kept"), [(250, 250), (2000, 2000), (20_000, 100)])
def test_a_replayed_error_has_all_its_items_or_warns_that_it_was_too_large(count, kept):
    def task():
        try:
            current_job().step("upload", reject, [{"id": id} for id in range(count)])
        except PartlyRejected as error:
            current_job().sleep_for("back off", 1)
            return [row["id"] for row in error.rejected]

    world = Simulation(task)
    assert world.result() == list(range(kept))
    assert ["step 'upload' has lost items" in line for line in world.logs] == [True] * (kept < count)


@pytest.mark.parametrize("annotation", [Reply, "Undefined", Any])
def test_a_typed_task_may_ignore_a_result_whose_annotation_pydantic_cannot_use(annotation):
    def post():
        return Reply()

    def task() -> str:
        current_job().step("post", post)
        return "announced"

    post.__annotations__["return"] = annotation
    assert Simulation(task, typed=True).result() == "announced"


@pytest.mark.parametrize("has_own_loop", [False, True])
def test_drain_runs_an_async_task_under_a_frozen_clock(local, millpond_server, has_own_loop):
    @local.task
    async def double(number):
        await asyncio.sleep(0 if has_own_loop else 0.001)
        return 2 * number

    @local.task
    async def total():
        return await current_job().acall("double", double.prepare(21))

    with freeze_time("2024-03-01"):
        handle = total.enqueue()
        asyncio.run(millpond_server.adrain(timeout=WAIT)) if has_own_loop else millpond_server.drain(timeout=WAIT)
    assert handle.result(0) == 42


def test_the_job_keeps_the_warnings_of_a_doubtful_key_another_child_and_a_renamed_step(local, drain):
    unsent = ["a", "b"]
    names = ["take-payment"]
    mail = local.task(name="mail")(lambda invoice: unsent.remove(invoice))

    def charge():
        raise ConnectionError(current_step().idempotency_key)

    @local.task
    def task():
        job = current_job()
        job.step(names[0], int)
        names[0] = "bill-card"
        for _ in range(2):
            with suppress(ConnectionError):
                job.step("charge", charge)
            job.sleep_for("pace", 0)
        job.call("mail", mail.prepare(unsent[0]))

    handle = task.enqueue()
    drain()
    job = handle.get()
    assert job.state == "completed" and [f"warning: {each}" for each in job.warnings] == job.logs
    subjects = ["step 'charge' is repeated after", "call 'mail' has other jobs", "the stored step 'take-payment'"]
    assert all(
        subject in each and "@app.workflow" in each for subject, each in zip(subjects, job.warnings, strict=True)
    )


def test_a_worker_stores_a_warning_and_leaves_it_out_for_an_older_server(proxy, load_tasks, worker):
    tasks = load_tasks(url=proxy.url)
    extend_tasks("""
        import time
        from millpond import current_job

        @app.task
        def stamped():
            current_job().call("add", add.prepare(time.time(), 0))
    """)
    worker()

    def run():
        handle = tasks.app.job_queue("default").send({"task": "tasks.stamped"})
        handle.result(WAIT)
        job = handle.get()
        return len(job.warnings), len(job.logs)

    assert run() == (1, 1)
    proxy.before = lambda path, body: (
        path.endswith(":report") and "warnings" in json.loads(body) and unknown_field("warnings")
    )
    assert run() == (0, 1)
