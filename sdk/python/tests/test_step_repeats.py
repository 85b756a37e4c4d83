"""A step that follows its own failure without a wait, and a task that raises a summary of its failed steps."""

import asyncio
from contextlib import suppress

import pytest
from simulation import Simulation
from support import failure

from millpond import MillpondError, SnoozeError, TerminalError, current_job, current_step

AT_ONCE = {"retry_delay": 0, "retry_backoff": False}


class Provider:
    """Takes each key once. The responses to the requests at the positions in `lost` never arrive."""

    def __init__(self, *lost):
        self.lost = lost
        self.requests = 0
        self.charges = {}

    def charge(self, item):
        self.charges.setdefault(current_step().idempotency_key, item)
        self.requests += 1
        if self.requests in self.lost:
            raise ConnectionError("the response was lost")
        return item

    @property
    def charged(self):
        return "".join(self.charges.values())


def try_thrice(function, *args):
    for _ in range(2):
        with suppress(ConnectionError):
            return current_job().step("charge", function, *args)
    return current_job().step("charge", function, *args)


def test_an_immediate_repeat_fails_the_attempt_and_the_retry_keeps_the_key(local, drain):
    provider = Provider(1, 2)
    handle = local.task(**AT_ONCE)(lambda: try_thrice(provider.charge, "a")).enqueue()
    drain()
    attempts = handle.get().attempts
    assert (handle.result(0), provider.charged, [each.step for each in attempts]) == ("a", "a", ["charge"] * 2)
    assert "'charge' was called again after it raised (ConnectionError: the response was lost)" in attempts[0].error


def test_a_loop_that_swallows_errors_gives_no_item_the_key_of_another_and_its_retries_renew(local, drain):
    provider = Provider(1, 3, 5)

    @local.task(retry_limit=1, **AT_ONCE)
    def pay_all():
        for item in "abcd":
            with suppress(Exception):
                current_job().step("charge", lambda item=item: provider.charge(item))

    handle = pay_all.enqueue()
    drain()
    assert (handle.get().state, handle.get().retry_count, provider.charged) == ("completed", 3, "abcd")


def repeat_in_a_task_group(local, error, wrapper, **options):
    """Enqueues a task whose step raises `error` once, and is repeated by the two branches that this cancels."""
    keys = []

    def charge():
        keys.append(current_step().idempotency_key)
        if len(keys) == 1:
            raise error

    async def clean_up(name):
        try:
            await current_job().astep(name, asyncio.sleep, 0.01)
        finally:
            try:
                await current_job().astep("charge", charge)
            except BaseException as refusal:
                if wrapper and len(keys) == 1:
                    raise wrapper from refusal
                raise

    @local.task(**AT_ONCE, **options)
    async def pay():
        async with asyncio.TaskGroup() as group:
            group.create_task(current_job().astep("charge", charge))
            group.create_task(clean_up("refused"))
            group.create_task(clean_up("interrupted"))

    return pay.enqueue(), keys


@pytest.mark.parametrize("wrapper", [None, RuntimeError("cannot clean up")])
@pytest.mark.parametrize(
    ("error", "options"),
    [
        (SnoozeError(0), {"retry_on": ConnectionError}),
        (ConnectionError(), {"no_retry_on": MillpondError}),
        (ConnectionError(), {}),
    ],
)
def test_a_refused_repeat_in_a_task_group_is_retried_like_any_other(local, drain, error, options, wrapper):
    handle, keys = repeat_in_a_task_group(local, error, wrapper, **options)
    drain()
    assert (handle.get().state, handle.get().retry_count, keys[1]) == ("completed", 1, keys[0])


def test_a_terminal_error_in_a_task_group_comes_before_a_refused_repeat(local, drain):
    handle, keys = repeat_in_a_task_group(local, TerminalError("the card is stolen"), RuntimeError("cannot clean up"))
    drain()
    assert (handle.get().state, len(keys)) == ("failed", 1)


def test_no_retry_on_can_name_the_class_of_a_group_that_holds_a_refused_repeat(local, drain):
    handle, keys = repeat_in_a_task_group(
        local, ConnectionError(), RuntimeError("cannot clean up"), no_retry_on=ExceptionGroup
    )
    drain()
    assert (handle.get().state, len(keys)) == ("failed", 1)


@pytest.mark.parametrize("no_retry_on", [Exception, BaseExceptionGroup])
def test_no_retry_on_does_not_fail_a_snooze_beside_a_refused_repeat(local, drain, no_retry_on):
    handle, keys = repeat_in_a_task_group(local, SnoozeError(0), None, no_retry_on=no_retry_on)
    drain()
    assert (handle.get().state, keys[1]) == ("completed", keys[0])


def test_snoozes_that_replace_a_refused_repeat_use_no_attempt(local, drain):
    handle, keys = repeat_in_a_task_group(local, SnoozeError(0), SnoozeError(0), retry_on=ConnectionError)
    drain()
    assert (handle.get().state, handle.get().retry_count, keys[1]) == ("completed", 0, keys[0])


def test_parallel_items_that_share_a_name_each_keep_their_key():
    provider = Provider(1, 2)

    async def task():
        pending = "ab"
        for _ in range(3):
            steps = [current_job().astep("charge", provider.charge, item) for item in pending]
            results = await asyncio.gather(*steps, return_exceptions=True)
            pending = [item for item in pending if item not in results]

    Simulation(task).result()
    assert (provider.requests, provider.charged) == (4, "ab")


def test_the_job_is_retried_after_a_refused_repeat_although_retry_on_lists_only_the_error_of_the_step():
    provider = Provider(1)
    world = Simulation(lambda: try_thrice(provider.charge, "a"), retry_on=ConnectionError)
    assert (world.result(), provider.charged) == ("a", "a")


@pytest.mark.parametrize("is_in_branch", [False, True])
def test_an_endless_loop_around_gather_is_cancelled_after_a_refused_repeat_and_cleans_up(local, drain, is_in_branch):
    provider = Provider(1)
    closed = []

    @local.task(**AT_ONCE)
    async def pay():
        await (asyncio.gather(loop()) if is_in_branch else loop())

    async def loop():
        try:
            for _ in range(100):
                step = current_job().astep("charge", provider.charge, "a")
                if await asyncio.gather(step, return_exceptions=True) == ["a"]:
                    return
            closed.append("never left the loop")
        finally:
            await asyncio.sleep(0)
            closed.append("closed")

    handle = pay.enqueue()
    drain()
    assert (handle.get().state, provider.charged, closed) == ("completed", "a", ["closed"] * 2)


def test_the_branches_of_one_wide_gather_all_clean_up_after_a_refused_repeat(local, drain):
    provider = Provider(1)
    closed = []

    async def item(number, go):
        try:
            await go.wait()
            await current_job().astep(f"item-{number}", int)
        finally:
            await asyncio.sleep(0.05)
            closed.append(number)

    async def charge(go):
        try:
            for _ in range(2):
                with suppress(ConnectionError):
                    return await current_job().astep("charge", provider.charge, "a")
        finally:
            go.set()

    @local.task(**AT_ONCE)
    async def pay():
        go = asyncio.Event()
        await asyncio.gather(charge(go), *(item(number, go) for number in range(30)), return_exceptions=True)

    handle = pay.enqueue()
    drain()
    assert (handle.get().state, sorted(closed)) == ("completed", sorted([*range(30)] * 2))


def test_items_that_each_begin_with_a_call_get_their_own_keys(local, drain):
    keys = set()

    def decline():
        keys.add(current_step().idempotency_key)
        raise ConnectionError

    @local.task
    def price(item):
        return item

    @local.task(**AT_ONCE)
    def pay():
        for item in "ab":
            current_job().call("price", price.prepare(item))
            with suppress(ConnectionError):
                current_job().step("charge", decline)

    handle = pay.enqueue()
    drain()
    assert (handle.get().state, len(keys)) == ("completed", 2)


def test_a_call_in_another_branch_gives_a_repeat_no_new_key(local, drain):
    provider = Provider(1)

    @local.task
    def notify():
        pass

    async def charge(has_failed):
        # If the repeat precedes the call, the job is retried. This step then succeeds, and the other branch must go on.
        try:
            with suppress(ConnectionError):
                return await current_job().astep("charge", provider.charge, "a")
        finally:
            has_failed.set()
        await asyncio.sleep(0.05)
        return await current_job().astep("charge", provider.charge, "a")

    async def other(has_failed):
        await has_failed.wait()
        await current_job().acall("notify", notify.prepare())

    @local.task(**AT_ONCE)
    async def pay():
        has_failed = asyncio.Event()
        await asyncio.gather(charge(has_failed), other(has_failed))

    pay.enqueue()
    drain()
    assert provider.charged == "a"


def test_a_loop_that_catches_everything_lets_other_coroutines_run():
    provider = Provider(1)

    async def task():
        other = asyncio.create_task(asyncio.sleep(1))
        for _ in range(1000):
            with suppress(BaseException):
                await current_job().astep("charge", provider.charge, "a")
        has_run.append(other.done())

    has_run = []
    assert (Simulation(task).run(), has_run, provider.requests) == ("fail", [True], 1)


def test_a_repeat_after_an_asyncio_timeout_keeps_the_key():
    provider = Provider()

    async def charge():
        provider.charge("a")
        await asyncio.sleep(9 if provider.requests == 1 else 0)

    async def task():
        while True:
            with suppress(TimeoutError):
                return await asyncio.wait_for(current_job().astep("charge", charge), 1)

    Simulation(task).result()
    assert (provider.requests, provider.charged) == (2, "a")


def test_a_key_that_an_earlier_attempt_has_read_counts_although_the_next_try_fails_before_it_reads_it():
    provider = Provider(1)
    is_connected = [True, False, True]

    def charge():
        if not is_connected.pop():
            raise ConnectionError
        return provider.charge("a")

    assert (Simulation(lambda: try_thrice(charge)).result(), provider.charged) == ("a", "a")


def test_a_repeat_after_other_steps_fails_the_job_for_good_since_they_can_be_a_fallback():
    provider = Provider(1)
    retries = None

    def task():
        for item in "ab":
            try:
                current_job().using(retries=retries).step("card", lambda item=item: provider.charge(item))
            except ConnectionError:
                current_job().step("invoice", int)

    world = Simulation(task)
    assert [world.run(), world.run(), provider.requests] == ["terminal", "terminal", 1]
    assert "other steps have started" in str(world.execution.error)
    retries = 0
    assert (world.run(), provider.requests, provider.charged) == ("complete", 2, "ab")


def test_a_repeat_goes_on_with_other_arguments_or_if_the_key_was_not_read():
    provider = Provider(1)
    errors = [ConnectionError()]

    def mail():
        if current_step().name and errors:
            raise errors.pop()

    def task():
        for item in "ab":
            with suppress(ConnectionError):
                current_job().step("pay", provider.charge, item)
        try_thrice(mail)

    assert (Simulation(task).run(), provider.charged) == ("complete", "ab")


RUNS_AGAIN = {"retry": True, "retry_delay": "0s"}
REPLAYED = {"order": 1, "replay": {"error": ["error", "builtins:ConnectionError", "", ["dict"], ["tuple"], None]}}


@pytest.mark.parametrize(("stored", "lost"), [([REPLAYED], 0), ([RUNS_AGAIN, RUNS_AGAIN], 1)])
def test_the_failures_and_repeats_that_0_5_0_has_stored_go_on(stored, lost):
    provider = Provider(lost)
    world = Simulation(lambda: try_thrice(lambda: provider.charge("a")))
    for occurrence, fields in enumerate(stored, 1):
        world.write([{"kind": "run", "name": "charge", "occurrence": occurrence, "error": {}, "tries": 1} | fields])
    assert world.run() == "complete"
    assert [step["state"] for step in world.journal.steps.values()] == ["failed", "completed"]


def test_a_summary_keeps_its_name_and_message_and_its_stored_error_names_the_caught_steps(local, drain):
    provider = Provider(1, 3, 4)
    passes_on = False

    @local.task(**AT_ONCE)
    def mail_all():
        errors = []
        for to in "abcd":
            try:
                current_job().step(f"mail-{to}", provider.charge, to)
            except ConnectionError as error:
                errors.append(error)
        if errors:
            raise ExceptionGroup("mail", errors) if passes_on else RuntimeError(f"{len(errors)} failed")

    handle = mail_all.enqueue()
    drain()
    error = failure(handle)
    assert (error["name"], error["message"]) == ("RuntimeError", "2 failed")
    assert error["caught_failures"]["steps"] == ["mail-a", "mail-c"]
    assert "ExceptionGroup" in error["caught_failures"]["remedy"]
    passes_on = True
    assert handle.retry() and drain()
    assert (handle.get().state, provider.requests, provider.charged) == ("completed", 7, "abcd")
