"""A manual retry reopens a failed call, unless a step may have compensated for it. No other retry does."""

import asyncio
from collections import Counter

import pytest
from simulation import Simulation
from support import failure

from millpond import CallError, CallTimeoutError, RetryAfterError, SnoozeError, current_job
from millpond._context import current_run


class Tree:
    """A root with two branches of two calls. The healthy one starts its second after the other has failed."""

    def __init__(self, app, drain, body):
        self.runs = Counter()
        self.child = app.queue_task("child", retry_limit=0)(lambda name: self.work(name))

        @app.task(retry_limit=3)
        async def root():
            return await body(self)

        self.root = root.enqueue()
        drain()
        for job in app.job_queue("child").find_jobs():
            if job.data == "slow" and job.state == "created":
                self.child.job(job.id).send_signal("go")
        drain()

    def work(self, name):
        if name == "slow":
            current_job().receive_signal("go")
        self.runs[name] += 1
        if name.startswith("bad") and self.runs[name] == 1:
            raise ValueError("a bug")
        return name.upper()

    async def call(self, step, name):
        return await current_job().acall(step, self.child.prepare(name))

    async def branch(self, name):
        return await self.call("second", await self.call("first", name))

    async def undo(self):
        await self.call("undo", "undo")

    async def undo_after(self, work):
        try:
            return await work
        except* CallError:
            await self.undo()
            raise


async def join(*branches):
    results = await asyncio.gather(*branches, return_exceptions=True)
    if errors := [result for result in results if isinstance(result, BaseException)]:
        raise errors[0] if len(errors) == 1 else BaseExceptionGroup("branches", errors)
    return results


@pytest.mark.parametrize("names", [["bad", "slow"], ["slow", "bad"], ["bad1", "slow", "bad2"]])
def test_the_steps_of_siblings_do_not_make_a_failure_stand(local, drain, logged, names):
    tree = Tree(local, drain, lambda tree: join(*map(tree.branch, names)))
    assert failure(tree.root) and tree.runs["SLOW"] == 1
    tree.root.retry()
    drain()
    results = [name.upper() for name in names]
    assert (tree.root.result(0), logged()) == (results, [])
    assert tree.runs == dict.fromkeys(names, 2) | dict.fromkeys([*results, "slow"], 1)


def test_a_step_that_slips_in_before_a_plain_gather_raises_does_not_make_a_failure_stand():
    async def sibling():
        # It stands for a query that returns just as the other branch gets its error.
        while world.journal.steps and not current_run().steps.failures.raised.calls:
            await asyncio.sleep(0)
        if world.journal.steps:
            await current_job().astep("next", asyncio.sleep, 0)

    async def task():
        await asyncio.gather(current_job().acall("bad", world.app.job_queue("child").prepare(None)), sibling())

    world = Simulation(task)
    assert world.run() == "suspend"
    call = world.journal.steps[0]
    world.journal.end_child(call, 0, "failed", {"message": "a bug"})
    assert world.run() == "terminal"
    assert (call["order"], call.get("superseded"), world.journal.steps[1]["state"]) == (1, True, "completed")


async def in_the_branch(tree):
    await join(tree.undo_after(tree.branch("bad")), tree.branch("slow"))


async def after_the_join(tree):
    await tree.undo_after(join(tree.branch("bad"), tree.branch("slow")))


async def after_a_plain_gather(tree):
    await tree.undo_after(asyncio.gather(tree.branch("bad"), tree.branch("slow")))


async def in_a_sibling_that_awaits_the_branch(tree):
    bad = asyncio.create_task(tree.branch("bad"))

    async def sibling():
        await tree.branch("slow")
        await tree.undo_after(bad)

    await join(bad, sibling())


async def in_a_sibling_that_reads_a_flag(tree):
    failed = asyncio.Event()

    async def bad():
        try:
            await tree.branch("bad")
        except CallError:
            failed.set()
            raise

    async def sibling():
        await tree.branch("slow")
        if failed.is_set():
            await tree.undo()

    await join(bad(), sibling())


async def in_a_cancelled_sibling(tree):
    async def sibling():
        try:
            await current_job().areceive_signal("never")
        finally:
            await tree.undo()

    async with asyncio.TaskGroup() as group:
        group.create_task(tree.branch("bad"))
        group.create_task(sibling())


async def in_code_that_a_deploy_has_removed(tree):
    work = join(tree.branch("bad"), tree.branch("slow"))
    await (work if tree.runs["undo"] else tree.undo_after(work))


@pytest.mark.parametrize(
    "body",
    [
        in_the_branch,
        after_the_join,
        after_a_plain_gather,
        in_a_sibling_that_awaits_the_branch,
        in_a_sibling_that_reads_a_flag,
        in_a_cancelled_sibling,
        in_code_that_a_deploy_has_removed,
    ],
)
def test_compensation_makes_a_failure_stand(local, drain, body):
    tree = Tree(local, drain, body)
    assert failure(tree.root) and "a retry will not reopen call 'first'" in tree.root.get().logs[-1]
    tree.root.retry()
    drain()
    assert failure(tree.root) and (tree.runs["bad"], tree.runs["undo"]) == (1, 1)


@pytest.mark.parametrize("return_exceptions", [False, True])
def test_a_wrapped_failure_spends_no_retry_and_is_reopened(local, drain, return_exceptions):
    async def body(tree):
        try:
            jobs = [tree.child.prepare("bad")]
            [result] = await current_job().acall_all("all", jobs, return_exceptions=return_exceptions)
        except CallError as error:
            result = error
        if isinstance(result, CallError):
            raise OSError("wrapped") from result
        return result

    tree = Tree(local, drain, body)
    assert (failure(tree.root)["message"], tree.root.get().retry_count) == ("wrapped", 0)
    tree.root.retry()
    drain()
    assert (tree.root.result(0), tree.runs) == ("BAD", {"bad": 2})


@pytest.mark.parametrize(
    ("wrapper", "has_step", "verb", "is_reopened"),
    [(OSError, False, "terminal", True), (OSError, True, "terminal", False), (SnoozeError, False, "release", False)],
)
def test_a_wrapped_timeout_is_reopened_only_by_a_manual_retry(wrapper, has_step, verb, is_reopened):
    def task():
        try:
            current_job().call("late", world.app.job_queue("child").prepare(None), timeout=1)
        except CallTimeoutError as error:
            if has_step:
                current_job().step("undo", int)
            raise wrapper(1) from error

    world = Simulation(task, retry_on=OSError)
    assert world.run() == "suspend"
    world.skip()
    assert (world.run(), "superseded" in world.journal.steps[0]) == (verb, is_reopened)
    assert any("will not reopen call 'late'" in line for line in world.logs) == has_step


def test_the_failure_of_a_fallback_is_retried(local, drain):
    async def body(tree):
        try:
            return await tree.call("first", "bad")
        except CallError:
            if current_job().retry_count == 0:
                raise RetryAfterError("the fallback is busy", delay=0) from None
            return "fallback"

    tree = Tree(local, drain, body)
    assert (tree.root.result(0), tree.runs) == ("fallback", {"bad": 1})
