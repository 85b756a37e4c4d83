"""A stopping worker releases a job between steps, unless unwinding its task could undo them."""

import asyncio
import sqlite3
from contextlib import contextmanager

import pytest
from simulation import Simulation

from millpond import current_job
from millpond._context import current_run


@contextmanager
def atomic():
    yield


def plain():
    job = current_job()
    job.step("first", current_run().attempt.stop_between_steps)
    job.step("second", int)


async def awaited():
    job = current_job()
    await job.astep("first", current_run().attempt.stop_between_steps)
    await job.astep("second", int)


def with_except():
    try:
        plain()
    except (OSError, sqlite3.Error):
        current_job().log("failed")


def with_finally():
    try:
        int("x")
    except ValueError:
        plain()
    finally:
        current_job().log("removing the files")


def with_commit():
    database = sqlite3.connect(":memory:")
    plain()
    database.commit()
    database.close()


def with_retries():
    job = current_job()
    with atomic():
        job.step("first", current_run().attempt.stop_between_steps)
        job.using(retries=1).step("second", int)


async def in_group():
    async with asyncio.TaskGroup() as group:
        group.create_task(awaited())


async def around_branches():
    with atomic():
        await asyncio.gather(awaited(), awaited())


async def around_a_step_and_its_branch():
    async def parent():
        with atomic():
            branch = asyncio.create_task(awaited())
            await current_job().astep("slow", asyncio.sleep, 1)
            await asyncio.sleep(1)
            await branch

    await asyncio.gather(parent())


async def beside_a_held_step():
    async def later():
        await current_job().astep("slow", asyncio.sleep, 1)
        with atomic():
            await current_job().astep("write", int)
            await asyncio.sleep(1)

    await asyncio.gather(later(), awaited())


@atomic()
def around_a_thread():
    asyncio.run(asyncio.to_thread(plain))


@pytest.mark.parametrize("task", [plain, awaited, with_except, with_retries, in_group])
def test_the_job_is_released(task):
    world = Simulation(task)
    assert (world.run(), len(world.journal.steps), world.run()) == ("release", 1, "complete")


@pytest.mark.parametrize(
    "task",
    [
        atomic()(plain),
        with_finally,
        with_commit,
        around_branches,
        around_a_step_and_its_branch,
        beside_a_held_step,
        around_a_thread,
    ],
)
def test_the_task_goes_on(task):
    assert Simulation(task).run() == "complete"
