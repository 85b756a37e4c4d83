"""What a task's timeout means for the other tasks of its process."""

import pytest
from support import (
    WAIT,
    eventually,
    extend_tasks,
    failure,
    finish,
    is_running,
    patch_worker,
    ran_once,
    runs,
    started,
    timeouts_after,
)

SLOW = """
    import threading
    from concurrent.futures import ThreadPoolExecutor

    app.on("failed", lambda event: record(type(event.error).__name__))

    @app.task
    def block(name):
        record(name)
        threading.Event().wait()

    @app.task
    async def in_thread(name):
        await asyncio.to_thread(wait, name)

    @app.task
    async def block_in_thread(name):
        await asyncio.to_thread(block, name)

    @app.task
    def swallow(name):
        while True:
            try:
                wait(name)
            except BaseException:
                pass

    @app.task
    def in_pool(name):
        with ThreadPoolExecutor() as pool:
            pool.submit(wait, name).result()
"""


@pytest.fixture
def time_out(tasks):
    extend_tasks(SLOW)
    patch_worker(timeouts_after("slow"))
    patch_worker("child.CLEAN_UP_WAIT = 0.5")

    def time_out(name):
        handle = tasks.app.job_queue("default").send(
            {"task": f"tasks.{name}", "args": ["slow"]}, expire_in=1, retry_limit=0
        )
        assert failure(handle)["name"] == "TaskTimeout"

    return time_out


@pytest.mark.parametrize("name", ["wait", "block", "in_thread", "block_in_thread", "wait_on_loop"])
def test_the_other_tasks_finish_while_a_stand_in_takes_new_jobs(tasks, worker, time_out, name):
    patch_worker(f"process._BYSTANDER_WAIT = {WAIT}")
    process = worker()
    neighbour = tasks.wait.enqueue("a")
    first = started("a")
    time_out(name)
    assert tasks.pid.enqueue().result(WAIT) == started("TaskTimeout") != first
    finish("a")
    assert ran_once(neighbour) and runs("a") == [first]
    eventually(lambda: not is_running(first))
    assert len(runs("startup")) == 2 and "while it ran" not in process.output()


def test_only_the_commands_of_the_task_are_killed(tasks, worker, time_out):
    patch_worker(f"process._BYSTANDER_WAIT = {WAIT}")
    worker()
    tasks.run_command.enqueue("a")
    started("a")
    time_out("run_command")
    eventually(lambda: not is_running(started("slow")))
    assert is_running(started("a"))


@pytest.mark.parametrize("name", ["swallow", "in_pool"])
def test_a_task_whose_work_goes_on_ends_with_its_process_and_the_others_lose_no_attempt(tasks, worker, time_out, name):
    patch_worker("process._BYSTANDER_WAIT = process.CLEAN_UP_WAIT = 2")
    worker()
    neighbour = tasks.wait.enqueue("a")
    first = started("a")
    time_out(name)
    assert not is_running(first)
    started("a", 2)
    finish("a")
    assert ran_once(neighbour)
