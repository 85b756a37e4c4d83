"""Branches, cancellation, repeated names and warnings, on a virtual clock."""

import asyncio
import gc
import logging
import sys
import threading
import weakref
from contextlib import suppress
from datetime import UTC, datetime, timedelta

import pytest
from simulation import EPOCH, HOUR, Simulation

from millpond import SnoozeError, current_job, current_step
from millpond._steps import timeouts
from millpond._steps.branches import Branches


def step(name, function=int, *args):
    return current_job().astep(name, function, *args)


def nap():
    return current_job().asleep_for("nap", HOUR)


def names(world):
    return [each["name"] for each in world.journal.steps.values()]


async def in_group(*branches):
    async with asyncio.TaskGroup() as group:
        for branch in branches:
            group.create_task(branch)


async def first_unawaited(first, second):
    task = asyncio.create_task(first)
    await second
    await task


async def as_completed(*branches):
    for branch in asyncio.as_completed(branches):
        await branch


async def wrapped(*branches):
    await asyncio.wait_for(asyncio.shield(asyncio.gather(*branches)), HOUR)


async def waited(*branches):
    await asyncio.wait([asyncio.create_task(branch) for branch in branches])


async def in_generator(*branches):
    async def pages():
        yield await waited(*branches)

    return [page async for page in pages()]


@pytest.mark.parametrize(
    "together", [asyncio.gather, in_group, first_unawaited, as_completed, wrapped, waited, in_generator]
)
def test_a_job_is_suspended_as_soon_as_a_branch_has_finished_its_other_work(together):
    async def ask():
        await asyncio.sleep(10)
        await step("ask")

    async def task():
        await together(nap(), ask())

    world = Simulation(task)
    assert (world.run(), names(world), int(world.clock.time), world.logs) == ("suspend", ["nap", "ask"], 10, [])


@pytest.mark.parametrize("seconds", [5, 100])
def test_the_loser_of_a_race_does_not_suspend_a_task_that_has_work(seconds):
    async def task():
        await asyncio.wait(map(asyncio.create_task, [nap(), step("win")]), return_when=asyncio.FIRST_COMPLETED)
        await asyncio.sleep(seconds)

    world = Simulation(task)
    if seconds == 100:
        assert world.run() == "release" and world.linger
    assert world.run() == "complete"


def test_a_heartbeat_only_delays_a_suspension():
    async def beat():
        while True:
            await asyncio.sleep(1)

    async def task():
        await in_group(beat(), nap())

    world = Simulation(task)
    assert world.run() == "suspend" and "a branch awaits something else" in world.logs[0]


def test_branches_behind_a_semaphore_do_not_wake_the_job():
    async def task():
        semaphore = asyncio.Semaphore()

        async def send(name):
            async with semaphore:
                await step(name)
                await nap()

        await asyncio.gather(send("a"), send("b"), return_exceptions=True)

    world = Simulation(task)
    world.result()
    assert (names(world), world.linger, world.logs) == (["a", "nap", "b", "nap"], None, [])


@pytest.mark.parametrize("loop_is_opaque", [False, True])
def test_branches_and_races_keep_their_order(monkeypatch, loop_is_opaque):
    if loop_is_opaque:
        monkeypatch.setattr(Branches, "can_run", lambda _: None)

    async def branch(seconds):
        await step("fetch", asyncio.sleep, seconds)
        return await step("save", lambda: seconds)

    async def after_query():
        await asyncio.sleep(3)
        return await step("fast", str, "fast")

    async def task():
        saved = await asyncio.gather(branch(2), branch(1))
        tasks = list(map(asyncio.create_task, [step("slow", asyncio.sleep, 5), after_query()]))
        [winner], _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        await nap()
        return [*saved, winner.result()]

    assert Simulation(task).result() == [2, 1, "fast"]


@pytest.mark.parametrize("first", "abc")
def test_the_first_signal_wins_a_race_of_tasks_that_have_all_ended(first):
    async def task():
        job = current_job()
        a, b, c = (asyncio.create_task(job.areceive_signal(name)) for name in "abc")
        inner = asyncio.create_task(job.race([b, c]))
        await step("work", asyncio.sleep, 1)
        winner = await step("note", str, await job.race([a, inner]))
        await nap()
        return winner + await job.race([c, b, a])

    world = Simulation(task)
    for name in first + "abc":
        world.signal(name, name)
    assert world.result() == first * 2


def test_a_deadline_that_has_passed_wins_against_later_signals():
    async def task():
        job = current_job()
        deadline = EPOCH + timedelta(hours=1.5)
        votes = []
        while vote := await job.race([job.areceive_signal("vote"), job.asleep_until("close", deadline)]):
            votes.append(vote)
        return votes

    world = Simulation(task)
    for vote in "abcd":
        world.signal("vote", vote)
        world.skip()
    assert world.result() == ["a", "b"]


@pytest.mark.parametrize(("together", "try_count", "warning_count"), [(asyncio.gather, 3, 1), (in_group, 1, 0)])
def test_a_retry_that_outlives_its_gather_is_reported(together, try_count, warning_count):
    tries = []

    async def task():
        ship = current_job().using(retries=2, retry_delay=60).astep("ship", lambda: int(tries.append(None)))
        try:
            await together(ship, step("pay", int, "x"))
        except* ValueError:
            await step("refund")
        for _ in range(3):
            await nap()

    world = Simulation(task)
    world.result()
    assert (len(tries), sum("gather() has raised" in line for line in world.logs)) == (try_count, warning_count)


async def all_settled(*branches):
    for outcome in await asyncio.gather(*branches, return_exceptions=True):
        if isinstance(outcome, BaseException):
            raise outcome


@pytest.mark.parametrize("loses_try", [False, True])
@pytest.mark.parametrize("delay", [0, 60])
@pytest.mark.parametrize(("together", "try_count"), [(asyncio.gather, 1), (in_group, 1), (all_settled, 3)])
def test_no_try_starts_after_a_task_has_compensated_and_failed(together, try_count, delay, loses_try):
    effects = []

    async def charge():
        effects.append("charge")
        await asyncio.sleep(1)
        raise OSError

    async def task():
        job = current_job()
        try:
            await together(
                job.using(retries=2, retry_delay=delay).astep("charge", charge),
                job.using(retries=0).astep("ship", int, "x"),
            )
        except Exception:
            await step("refund", lambda: effects.append("refund"))
            raise

    world = Simulation(task)
    while world.run() == "suspend":
        world.skip()
    if loses_try:
        # As after a crash while the try was in flight.
        world.journal.forget(number for number, each in world.journal.steps.items() if not each.get("order"))
    world.skip()
    assert (world.run(), effects) == ("terminal", ["charge"] * try_count + ["refund"])


@pytest.mark.parametrize("timeout", [None, 60])
def test_a_deprecated_wait_with_only_an_asyncio_timeout_is_reported(timeout):
    async def task():
        async with asyncio.timeout(60):
            await current_job().await_for_signal("go", timeout=timeout)

    world = Simulation(task)
    assert world.run() == world.run() == "suspend"
    assert ["asyncio timeout" in line for line in world.logs] == [True] * (timeout is None)


def test_a_redacted_token_and_a_snooze_that_repeats_nothing_are_reported():
    def read():
        error = OSError()
        error.upload_token = "part 2"
        raise error

    async def task():
        with suppress(OSError):
            await step("read", read)
        await step("log")
        raise SnoozeError(60)

    world = Simulation(task)
    assert world.run() == world.run() == "release"
    redacted, snoozed = world.logs
    assert "upload_token" in redacted and "snoozes after the stored failure of 'read'" in snoozed


def test_a_retry_gives_each_branch_its_own_finally_and_repeats_no_shared_one():
    failing = {"a", "b"}
    ran = []

    async def work(name):
        await asyncio.sleep("abc".index(name))
        if name in failing:
            failing.remove(name)
            raise OSError

    async def branch(name):
        try:
            await step("work", work, name)
        finally:
            assert await step("unlock", lambda: ran.append(name) or name) == name

    async def task():
        try:
            await asyncio.gather(*map(branch, "abc"))
        except OSError:
            await step("refund", lambda: ran.append("refund") or asyncio.sleep(5))
            raise

    Simulation(task).result()
    assert ran == ["a", "refund", "b", "c"]


@pytest.mark.parametrize(("then", "expected"), [("fall back", "wallet"), ("raise", "card"), ("deploy", "card")])
def test_the_timeout_of_a_step_is_an_outcome(then, expected):
    delays = [0, 60]
    timeout = 5

    async def task():
        try:
            paid = await asyncio.wait_for(step("card", lambda: asyncio.sleep(delays.pop(), "card")), timeout)
        except TimeoutError:
            paid = await step("wallet", str, "wallet")
            if then == "raise":
                raise
        await nap()
        return paid

    world = Simulation(task)
    world.run()
    timeout = None if then == "deploy" else timeout
    assert (world.result(), len(delays), world.job["retry_count"]) == (expected, then == "fall back", then == "raise")


@pytest.mark.parametrize("is_raised_by_block", [False, True])
def test_an_error_is_passed_on_only_by_its_own_except_block(is_raised_by_block):
    texts = ["1", "x"]

    def task():
        job = current_job()
        try:
            return job.step("card", lambda: int(texts.pop()))
        except ValueError:
            job.step("wallet", int)
            if is_raised_by_block:
                raise LookupError
            return {1: "wallet"}[job.retry_count]

    assert Simulation(task).result() == (1 if is_raised_by_block else "wallet")


@pytest.mark.parametrize(("items", "key_count"), [("aa", 1), ("ab", 2)])
def test_a_name_that_is_repeated_after_its_failure_and_a_sleep_keeps_its_key_for_the_same_item(items, key_count):
    keys = set()

    def charge(item):
        keys.add(current_step().idempotency_key)
        raise OSError

    async def task():
        for item in items:
            with suppress(OSError):
                await step("charge", charge, item)
            await nap()

    world = Simulation(task)
    world.result()
    assert (len(keys), len(world.logs)) == (key_count, key_count - 1)


@pytest.mark.parametrize("shrinks", [False, True])
def test_a_repeated_name_with_other_arguments_is_reported_once(shrinks):
    unpaid = [{"id": number} for number in range(6)]

    def pay(connection, invoice):
        if shrinks:
            unpaid.remove(invoice)

    async def task():
        for invoice in list(unpaid):
            await step("pay", pay, threading.Event(), invoice)
            await nap()

    world = Simulation(task)
    world.result()
    assert ["other arguments" in line for line in world.logs] == [True] * shrinks


def test_an_unawaited_failure_and_an_abandoned_wait_are_reported():
    async def task():
        job = current_job()
        forgotten = list(map(asyncio.create_task, [step("mail", int, "x"), job.areceive_signal("go")]))
        forgotten.append(asyncio.create_task(job.using(retries=1, retry_delay=HOUR).astep("sms", int, "x")))
        await asyncio.gather(step("seen", int, "x"), step("slow", asyncio.sleep, 1), return_exceptions=True)
        await job.areceive_signal("go")
        return len(forgotten)

    world = Simulation(task)
    world.run()
    world.signal("go")
    world.signal("go")
    world.result()
    abandoned, unawaited, unretried = world.logs
    assert "'sms' has failed" in unretried
    assert "an earlier wait for 'go'" in abandoned and "'mail' raised ValueError, but nothing awaited it" in unawaited


@pytest.mark.parametrize("is_parallel", [False, True])
def test_the_work_of_resuming_is_proportional_to_the_steps(is_parallel):
    async def task(count):
        calls = [step("page", int, number) for number in range(count)]
        for call in [asyncio.gather(*calls)] if is_parallel else calls:
            await call
        await nap()

    def function_calls(count):
        world = Simulation(task, count)
        world.run()
        world.skip()
        events = []
        sys.setprofile(lambda *_: events.append(None))
        try:
            assert world.run() == "complete"
        finally:
            sys.setprofile(None)
        assert len(world.requests) == count + 2
        return len(events)

    assert function_calls(999) < 11 * function_calls(100)


@pytest.mark.parametrize("text", ["1", "x"])
def test_a_run_frees_the_variables_of_its_task(request, text):
    references = []

    def task():
        model = threading.Event()
        references.append(weakref.ref(model))
        current_job().step("parse", lambda _: int(text), model)
        current_job().sleep_for("nap", 1)

    gc.disable()
    request.addfinalizer(gc.enable)
    # pytest keeps the traceback of a logged error.
    logging.disable()
    request.addfinalizer(lambda: logging.disable(logging.NOTSET))
    world = Simulation(task)
    world.run()
    world.execution.free()
    assert references[0]() is None


@pytest.mark.parametrize(("seconds", "delay"), [(0, None), (HOUR, "60s")])
def test_a_job_with_a_working_branch_is_resumed_only_after_progress(seconds, delay):
    async def task():
        await first_unawaited(asyncio.sleep(seconds), nap())

    world = Simulation(task)
    assert [world.execute().fields.get("resume_after") for _ in range(2)] == [delay, None]


async def in_timeout(branch, seconds):
    async with asyncio.timeout(seconds):
        await branch


async def in_timed_wait(branch, seconds):
    await asyncio.wait([asyncio.ensure_future(branch)], timeout=seconds)


def raced(branch):
    return current_job().race([branch, current_job().areceive_signal("go")])


@pytest.mark.parametrize("loop_is_opaque", [False, True])
@pytest.mark.parametrize("limit", [asyncio.wait_for, in_timeout, in_timed_wait])
@pytest.mark.parametrize("wrap", [lambda branch: branch, asyncio.gather, in_group, raced])
def test_an_asyncio_timeout_that_a_suspension_would_lose_fails_the_job(monkeypatch, loop_is_opaque, limit, wrap):
    if loop_is_opaque:
        monkeypatch.setattr(timeouts, "scheduled_timeouts", lambda _: {})

    async def task(seconds):
        async with asyncio.timeout(1) as ended:
            await step("first")
        assert not ended.expired()
        await limit(wrap(nap()), seconds)

    assert Simulation(task, 2 * HOUR).run() == "suspend"
    verb, fields, _ = Simulation(task, 2).execute()
    assert verb == "terminal" and "timeout around the sleep 'nap'" in fields["output"]["message"]


@pytest.mark.parametrize(("timeout", "verb"), [(None, "terminal"), (30, "suspend")])
def test_an_asyncio_timeout_around_a_wait_for_several_signals_is_checked(timeout, verb):
    async def task():
        await in_timeout(current_job().areceive_first_signal(["yes", "no"], timeout=timeout), 60)

    assert Simulation(task).run() == verb


@pytest.mark.parametrize("limit", [in_timeout, in_timed_wait])
def test_the_timeout_of_another_branch_does_not_fail_a_sleep(limit):
    async def task():
        await first_unawaited(limit(asyncio.sleep(HOUR), 60), nap())

    assert Simulation(task).run() == "suspend"


@pytest.mark.parametrize(("delay", "state"), [(1, "completed"), (HOUR, "timed_out")])
def test_a_cancelled_wait_that_is_created_again_keeps_its_number_and_deadline(delay, state):
    async def task():
        await current_job().areceive_signal("go", timeout=60)

    world = Simulation(task)
    world.run()
    world.write([{"number": 0, "cancel": True}])
    world.skip(delay)
    world.signal("go")
    world.skip()
    world.run()
    assert [each["state"] for each in world.journal.steps.values()] == [state]


def test_an_asyncio_timeout_is_compared_with_the_rest_of_a_resumed_sleep():
    timeouts = [HOUR / 2, None]

    async def task():
        await asyncio.wait_for(nap(), timeouts.pop())

    world = Simulation(task)
    world.journal._clock = lambda: datetime.now(UTC) - timedelta(seconds=0.9 * HOUR)
    assert world.run() == world.run() == "suspend"
