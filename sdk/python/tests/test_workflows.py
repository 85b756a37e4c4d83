"""The six rules of a workflow, and what it refuses. The journal is in memory, and the clock is virtual."""

import asyncio
import dataclasses
import inspect
import json
import sys
import traceback
from collections import namedtuple
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, date, datetime

import httpx2 as httpx
import pytest
from freezegun import freeze_time
from pydantic import BaseModel, TypeAdapter, ValidationError
from simulation import Simulation

from millpond import (
    DepartureError,
    Millpond,
    MillpondError,
    RetryAfterError,
    SignalTimeoutError,
    SnoozeError,
    TerminalError,
    current_job,
    current_step,
    current_workflow,
)
from millpond._operation import Sleep
from millpond.testing import TestJob

SECRET = "hunter" + "2"


class Declined(Exception):
    pass


@dataclasses.dataclass
class Row:
    id: int


class Cents(namedtuple("Cents", "amount")):
    def __new__(cls, amount):
        return super().__new__(cls, amount * 100)


class Tagged(BaseModel):
    tags: set[str]


def throw(error):
    raise error


def simulate(function, **options):
    """Passes the job to the function."""

    async def awaiting():
        return await function(current_workflow())

    is_async = inspect.iscoroutinefunction(function)
    return Simulation(awaiting if is_async else lambda: function(current_workflow()), is_workflow=True, **options)


def refusal(function, **options):
    world = simulate(function, **options)
    assert world.run() == "terminal", world.execution.settlement
    return str(world.execution.error)


def in_thread(job):
    with ThreadPoolExecutor(1) as pool:
        pool.submit(job.step, "a", int).result()


async def in_timeout(job):
    async with asyncio.timeout(60):
        await job.astep("a", int)


async def gathered_in_timeout(job):
    await asyncio.wait_for(asyncio.gather(job.astep("a", int), job.astep("b", int)), 60)


async def in_timed_wait(job):
    await asyncio.wait([asyncio.create_task(job.astep("a", int))], timeout=60)


async def two_waits(job):
    await asyncio.gather(job.areceive_signal("ok"), job.areceive_signal("ok"))


async def awaiting_failure(job):
    async def later(task):
        await asyncio.sleep(5)
        await task

    tasks = [asyncio.create_task(job.using(retries=0).astep(name, throw, Declined())) for name in "ab"]
    await job.astep("c", later, tasks[1])


def local_class(job):
    job.step("a", dataclasses.make_dataclass("Local", []))


REFUSALS = [
    (lambda job: [job.step("a", int) for _ in "12"], "step 'a' is used twice; name it after its item"),
    (lambda job: [job.sleep_for("a", 0) for _ in "12"], "sleep 'a' is used twice"),
    (lambda job: [job.call_all("a", []) for _ in "12"], "call 'a' is used twice"),
    (two_waits, "wait 'ok' starts while another for that signal is open"),
    (lambda job: job.step("a", lambda: [{1}]), "its result has a set, whose order differs"),
    (lambda job: job.using(result_type=Tagged).step("a", lambda: {"tags": []}), "its result has a set"),
    (lambda job: job.using(result_type=int).step("a", str), "a value that does not fit its result_type (its result"),
    (lambda job: job.step("a", httpx.Response, 200), "an instance of httpx2.Response; return the plain values"),
    (lambda job: job.step("a", lambda: "x" * (1 << 20)), "its result has 1048578 bytes, limit 1048576"),
    (lambda job: job.step("a", lambda: (each for each in "ab")), "step 'a' returned a generator"),
    (local_class, "a class that its module does not have under that name"),
    (awaiting_failure, "step 'c' awaits 'b', whose failure waits for the running steps; await that in the workflow"),
    (in_thread, "step 'a' is called from a second thread"),
    (in_timeout, "step 'a' is inside an asyncio timeout"),
    (gathered_in_timeout, "step 'a' is inside an asyncio timeout"),
    (in_timed_wait, "step 'a' is inside an asyncio timeout"),
    (lambda job: throw(SnoozeError(1)), "a SnoozeError outside a step"),
    (lambda job: job.sleep("a", 1), "a workflow has no sleep(); use sleep_for()"),
    (lambda job: job.wait_for_signal("a"), "a workflow has no wait_for_signal(); use receive_signal()"),
]


@pytest.mark.parametrize(("workflow", "message"), REFUSALS, ids=range(len(REFUSALS)))
def test_a_refusal_fails_the_job_for_good_and_names_the_step_and_the_remedy(workflow, message):
    assert message in refusal(workflow)


def test_a_refusal_never_reaches_an_except_block():
    def workflow(job):
        try:
            job.step("a", set)
        except Exception:  # noqa: BLE001 - as a workflow that compensates
            pytest.fail("it has compensated")

    assert "step 'a' ran" in refusal(workflow)


def test_a_name_is_free_for_each_kind_and_a_timeout_inside_a_step_is_allowed():
    async def slow():
        async with asyncio.timeout(5):
            await asyncio.sleep(1)

    async def later(job):
        await job.astep("b", int)
        await job.astep("c", int)

    async def workflow(job):
        await asyncio.gather(job.astep("a", slow), later(job))
        await job.asleep_for("a", 1)
        await job.acall_all("a", [])

    world = simulate(workflow)
    world.result()
    assert {step["occurrence"] for step in world.journal.steps.values()} == {1}


def test_a_result_that_cannot_be_restored_is_recorded_and_discarding_it_continues_the_job():
    options = {}
    calls = []

    def notify():
        calls.append(current_step().idempotency_key)
        return httpx.Response(200, text=SECRET)

    world = simulate(lambda job: [job.using(**options).step("notify", notify), job.step("done", int)])
    assert [world.run(), world.run()] == ["terminal"] * 2 and SECRET not in json.dumps(world.requests)
    options["result_type"] = None
    assert (world.result(), len(calls)) == ([None, 0], 1)


def test_later_code_does_not_get_nothing_for_a_discarded_result():
    options = {"result_type": None}
    world = simulate(lambda job: [job.using(**options).step("a", int), job.sleep_for("nap", 1)])
    assert world.run() == "suspend"
    options.clear()
    assert world.run() == "terminal" and "result_type=None discarded" in str(world.execution.error)


def test_a_named_tuple_does_not_convert_its_values_again():
    assert simulate(lambda job: job.step("price", Cents, 1).amount).result() == 100


def test_a_frozen_time_is_restored():
    def workflow(job):
        with freeze_time("2024-03-01"):
            return list(map(str, job.step("now", lambda: (datetime.now(UTC), date.today()))))

    assert simulate(workflow).result() == ["2024-03-01 00:00:00+00:00", "2024-03-01"]


def test_a_class_that_has_gone_is_a_departure_and_a_new_field_gets_its_default(monkeypatch):
    world = simulate(lambda job: [repr(job.step("row", lambda: Row(1))), job.sleep_for("nap", 1)])
    assert world.run() == "suspend"
    monkeypatch.delattr(sys.modules[__name__], "Row")
    assert world.run() == "depart" and "step 'row' needs the class test_workflows:Row" in str(world.execution.error)
    newer = dataclasses.make_dataclass("Row", ["id", ("note", str, "new")])
    monkeypatch.setattr(sys.modules[__name__], "Row", newer, raising=False)
    assert world.result() == ["Row(id=1, note='new')", None]


def catch(error, read, **options):
    """Returns a run that reads a step's error after a sleep."""

    def workflow(job):
        try:
            job.using(retries=0).step("call", throw, error)
        except Exception as caught:  # noqa: BLE001 - any class
            assert caught is not error
            job.sleep_for("nap", 0)
            return read(caught)

    world = simulate(workflow, **options)
    world.run()
    assert SECRET not in json.dumps([world.requests, world.execution.settlement])
    return world.execution.settlement.fields["output"]


def http_error():
    request = httpx.Request("POST", f"https://pay.example/?k={SECRET}", headers={"x": SECRET})
    headers = {"Retry-After": "3", "Set-Cookie": SECRET}
    response = httpx.Response(402, request=request, headers=headers, json={"code": "declined"})
    error = httpx.HTTPStatusError("declined", request=request, response=response)
    vars(error).update(challenge_token=SECRET, rows=[Row(id) for id in range(250)], large=["x" * 1000] * 1000, ids={1})
    return error


def test_a_caught_error_has_its_class_and_data():
    def read(error):
        response = error.response
        assert type(error) is httpx.HTTPStatusError and response and error.request.method == "POST"
        return [str(error), response.status_code, response.headers["retry-after"], response.json(), error.rows[-1].id]

    assert catch(http_error(), read) == ["declined", 402, "3", {"code": "declined"}, 249]


@pytest.mark.parametrize(
    ("read", "part"),
    [
        (lambda error: f"{error.challenge_token}", "the credential challenge_token"),
        (lambda error: json.dumps(error.challenge_token), "the credential challenge_token"),
        (lambda error: error.response.headers["set-cookie"] == "", "the credential set-cookie"),
        (lambda error: str(error.request.url), "the credential that the query of a URL may have"),
        (lambda error: error.response.iter_lines(), "the attribute iter_lines of an instance of httpx2.Response"),
        (lambda error: isinstance(error.response, httpx.Response), "an instance of httpx2.Response"),
        (lambda error: len(error.large), "large, which is too large"),
        (lambda error: 1 in error.ids, "a set, whose order differs between processes"),
    ],
)
def test_using_a_part_of_an_error_that_was_not_stored_fails_the_job(read, part):
    message = f"the error of step 'call' is stored without {part}; read that inside the step"
    assert catch(http_error(), read)["message"] == message


def test_a_step_can_raise_an_error_whose_cause_has_parts_that_were_not_stored():
    response = httpx.Response(404, request=httpx.Request("GET", "http://mock/"))

    def fall_back(error):
        raise Declined from error

    def workflow(job):
        try:
            job.using(retries=0).step("get", response.raise_for_status)
        except httpx.HTTPStatusError as error:
            try:
                job.using(retries=0).step("fallback", fall_back, error)
            except Declined as declined:
                return declined.__cause__.response.status_code

    assert simulate(workflow).result() == 404


def test_a_step_that_raises_stop_iteration_is_retried_and_does_not_run_after_its_compensation():
    effects = []

    def workflow(job):
        try:
            job.using(retries=1).step("find", lambda: next(iter(effects.append("find") or ())))
        except RuntimeError as error:
            job.step("undo", effects.append, "undo")
            job.sleep_for("nap", 60)
            return type(error.__cause__).__name__

    assert (simulate(workflow).result(), effects) == ("StopIteration", ["find", "find", "undo"])


@pytest.mark.parametrize(
    "compensate",
    [
        lambda job: job.astep("refund", int),
        lambda job: job.acall_all("refund", []),
        lambda job: job.asleep_for("refund", 0),
        lambda job: job.areceive_signal("refund"),
    ],
    ids=["step", "call", "sleep", "wait"],
)
def test_a_replayed_compensation_saves_the_failure_before_it_at_once(compensate):
    orders = []

    async def workflow(job):
        try:
            await job.using(retries=0).astep("ship", throw, Declined())
        except Declined:
            await compensate(job)
            orders.append(world.journal.failures_named(["ship"])[0]["order"])
            await job.astep("notify", int)
            raise

    world = simulate(workflow)
    world.signal("refund")
    assert world.run() == "terminal"
    world.journal.reopen_named(["ship"])
    assert world.run() == "terminal" and orders[1] > orders[0]


@pytest.mark.parametrize(
    "compensate",
    [
        lambda job: job.using(retry_delay=86400).astep("refund", throw, Declined()),
        lambda job: job.acall("refund", Millpond().job_queue("refunds").prepare({})),
        lambda job: job.areceive_signal("refund"),
    ],
    ids=["step", "call", "wait"],
)
def test_a_compensation_that_is_still_pending_saves_the_failure_before_it_at_once(compensate):
    orders = []

    async def workflow(job):
        with suppress(Declined):
            await job.using(retries=0).astep("ship", throw, Declined())
        branch = asyncio.create_task(compensate(job))
        await asyncio.sleep(1)
        orders.append(world.journal.failures_named(["ship"])[0]["order"])
        await branch

    world = simulate(workflow)
    assert world.run() == "suspend"
    world.journal.reopen_named(["ship"])
    assert world.run() == "suspend" and orders[1] > orders[0]


def test_notes_are_restored_before_that_with_the_traceback():
    error = Declined()
    error.__cause__ = KeyError()
    error.__cause__.add_note("row 7")
    for note in ("order 1", f"password={SECRET}", "x" * 600_000, "é" * 20_000):
        error.add_note(note)
    *notes, origin = catch(error, lambda caught: caught.__cause__.__notes__ + caught.__notes__)
    assert notes == ["row 7", "order 1", "password=[redacted]", "<not stored: too large a note>", "é" * 20_000]
    assert "Step 'call' raised this" in origin


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("is_suppressed", [False, True])
def test_the_context_of_an_error_is_restored_also_inside_an_except_block(is_suppressed, is_async):
    seen = []

    def look_up():
        try:
            raise KeyError("sku")
        except KeyError:
            if is_suppressed:
                raise Declined from None
            raise Declined

    async def workflow(job):
        try:
            raise ValueError
        except ValueError:
            once = job.using(retries=0)
            try:
                await once.astep("a", look_up) if is_async else once.step("a", look_up)
            except Declined as error:
                seen.append((repr(error.__context__), error.__cause__, error.__suppress_context__))
        await job.asleep_for("nap", 1) if is_async else job.sleep_for("nap", 1)

    simulate(workflow if is_async else lambda job: next(workflow(job).__await__(), None)).result()
    assert seen == [("KeyError('sku')", None, is_suppressed)] * 2


def test_groups_causes_and_validation_errors_are_restored():
    invalid = pytest.raises(ValidationError, TypeAdapter(list[int]).validate_python, ["x"]).value
    missing = FileNotFoundError(2, "missing", "a.txt")
    missing.__cause__ = type("Hidden", (KeyError,), {})("password", SECRET)

    def read(group):
        assert "int_parsing" in "".join(traceback.format_exception(group))
        first, second = group.exceptions
        return [
            first.errors()[0]["loc"],
            type(second).__name__,
            second.filename,
            isinstance(second.__cause__, KeyError),
        ]

    assert catch(ExceptionGroup("both", [invalid, missing]), read) == [[0], "FileNotFoundError", "a.txt", True]


def test_an_error_whose_name_leads_to_no_class_arrives_as_its_base_in_errors_or_fails_the_job():
    error = type("NoSuchKey", (Declined,), {})("gone")
    assert catch(error, lambda caught: [type(caught) is Declined, str(caught)], errors=Declined) == [True, "gone"]
    message = catch(error, str)["message"]
    assert "raised test_workflows.NoSuchKey, which cannot be restored; catch it inside the step" in message


@pytest.mark.parametrize(
    ("error", "options", "tries"),
    [(Declined(), {}, 4), (TerminalError(), {}, 1), (Declined(), {"retry_on": KeyError}, 1)],
)
def test_a_step_retries_by_itself_and_its_final_failure_ends_the_job(error, options, tries):
    world = simulate(lambda job: job.step("a", throw, error), **options)
    assert world.run() == "terminal"
    [step] = world.journal.steps.values()
    assert (step["tries"], step["final"], step["order"]) == (tries, True, 0)


def test_a_replay_holds_the_failure_of_a_step_that_reacted_to_one_of_several():
    errors = [Declined()]
    seen = []

    async def branch(job, name, retries, fallback):
        with suppress(Declined):
            await job.using(retries=0).astep(name, throw, Declined())
        with suppress(Declined):
            await job.using(retries=retries, retry_delay=60).astep(f"{name}-fallback", fallback)
        seen.append(name)

    async def workflow(job):
        failing = branch(job, "a", 0, lambda: throw(Declined()))
        await asyncio.gather(failing, branch(job, "b", 1, lambda: errors and throw(errors.pop())))

    simulate(workflow).result()
    assert seen == ["b", "a"]


def test_a_step_chooses_its_delay_and_snoozes_without_using_a_try():
    errors = [RetryAfterError("busy", delay=50), SnoozeError(7), Declined()]
    world = simulate(lambda job: job.using(retries=2, retry_delay=9).step("a", lambda: errors and throw(errors.pop())))
    assert world.result() == []
    delays = [step.get("retry_delay") for body in world.requests if body for step in body["steps"]]
    assert delays == ["9.000s", "50.000s", None]


@pytest.mark.parametrize(
    ("wrap", "verb"),
    [
        (lambda error: ExceptionGroup("all", [KeyError(), error]), "terminal"),
        (lambda error: setattr(own := KeyError(), "__cause__", error) or own, "terminal"),
        (lambda error: RuntimeError(f"failed: {error}"), "fail"),
    ],
)
def test_only_identity_passes_a_final_failure_on(wrap, verb):
    def workflow(job):
        try:
            job.step("a", throw, Declined("no"))
        except Declined as error:
            raise wrap(error)

    assert simulate(workflow).run() == verb


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(
    ("changed", "problem"),
    [
        ("xb", "stored step 'a', but this run reached step 'x' without"),
        ("ba", "stored step 'a', but this run reached step 'b' without"),
        ("abx", "stored sleep 'nap', but this run reached step 'x' without"),
        ("a", "stored step 'b', but this run reached sleep 'nap' without"),
        ("a.", "stored step 'b', but this run returned without"),
        ("!", "stored step 'a', but this run raised KeyError without"),
    ],
)
def test_a_run_that_departs_starts_nothing_and_the_old_code_finishes_the_job(changed, problem, is_async):
    names = ["ab"]
    effects = []

    def plan(job):
        for name in names[0]:
            if name == ".":
                return
            yield ("step", name, effects.append, name) if name != "!" else throw(KeyError())
        yield "sleep_for", "nap", 60

    async def awaiting(job):
        for method, *args in plan(job):
            await getattr(job, f"a{method}")(*args)

    world = simulate(awaiting if is_async else lambda job: [getattr(job, it[0])(*it[1:]) for it in plan(job)] and None)
    assert world.run() == "suspend"
    names.insert(0, changed)
    assert world.run() == "depart" and problem in str(world.execution.error)
    names.pop(0)
    world.result()
    assert (effects, world.job["retry_count"]) == (["a", "b"], 0)


@pytest.mark.parametrize(("seconds", "verb"), [(9, "suspend"), (11, "depart")])
def test_a_slow_branch_has_ten_seconds_to_ask_for_its_step(seconds, verb):
    delay = [0]

    async def slow(job):
        await asyncio.sleep(delay[0])
        await job.astep("slow", int)

    async def workflow(job):
        branch = asyncio.create_task(slow(job))
        await job.asleep_for("nap", 600)
        await branch

    world = simulate(workflow)
    assert world.run() == "suspend"
    delay[0] = seconds
    assert world.run() == verb


def test_a_slow_branch_asks_for_its_step_before_the_replayed_winner_of_its_race_cancels_it():
    async def slow(job):
        await asyncio.sleep(1)
        await job.using(retry_delay=86400).astep("slow", throw, Declined())

    async def workflow(job):
        await job.race([slow(job), job.asleep_for("limit", 60)])
        await job.asleep_for("nap", 60)
        return "late"

    assert simulate(workflow).result() == "late"


def test_a_slow_branch_asks_for_its_wait_before_a_replay_reaches_the_end():
    errors = [Declined()]

    async def slow(job):
        await asyncio.sleep(1)
        await job.areceive_signal("stop")

    async def workflow(job):
        branch = asyncio.create_task(slow(job))
        await job.asleep_for("limit", 60)
        await job.astep("last", int)
        return throw(errors.pop()) if errors else branch.done()

    assert simulate(workflow).result() is False


@pytest.mark.parametrize("retry_delay", [0, 86400])
@pytest.mark.parametrize("offset", [-0.04, -0.01, -0.002, 0, 0.0005, 0.001, 0.0015, 0.002, 0.01])
@pytest.mark.parametrize("fails", [False, True])
def test_a_loser_can_start_a_step_at_any_time_near_the_end_of_its_race(fails, offset, retry_delay):
    async def try_once():
        if any(each["name"] == "slow" for each in world.journal.steps.values()):
            await asyncio.sleep(5)
        return throw(Declined()) if fails else None

    async def slow(job):
        await asyncio.sleep(1 + offset)
        await job.using(retry_delay=retry_delay).astep("slow", try_once)

    async def workflow(job):
        await job.race([slow(job), job.astep("fast", asyncio.sleep, 1)])
        await job.asleep_for("nap", 60)
        return "done"

    world = simulate(workflow)
    assert world.result() == "done"


def test_a_slow_loser_is_awaited_after_a_circuit_breaker_has_refunded_its_last_try():
    async def slow(job):
        await asyncio.sleep(5 if world.journal.steps else 0)
        await job.using(retries=0).astep("slow", throw, Declined())

    async def workflow(job):
        await job.race([slow(job), job.astep("fast", asyncio.sleep, 1)])
        await job.asleep_for("nap", 60)
        return "done"

    def refunded(item):
        """The server keeps neither `replay` nor the outcome."""
        kept = {name: value for name, value in item.items() if name not in ("replay", "final", "order")}
        return kept | {"retry": True, "retry_delay": "86400s"} if item.get("exhausted") else item

    world = simulate(workflow)
    world.write = lambda items: [world.journal.write(refunded(item)) for item in items]
    assert world.result() == "done"


@pytest.mark.parametrize("turns", range(6))
def test_a_loser_starts_no_step_between_the_delivery_of_the_winner_and_its_cancellation(turns):
    async def workflow(job):
        has_won = asyncio.Event()

        async def fast():
            await job.astep("fast", int)
            has_won.set()

        async def slow():
            await (asyncio.sleep(1) if world.journal.steps else has_won.wait())
            for _ in range(turns):
                await asyncio.sleep(0)
            await job.astep("slow", int)

        await job.race([slow(), fast()])
        await job.asleep_for("nap", 60)
        return "done"

    world = simulate(workflow)
    assert world.result() == "done"


@pytest.mark.parametrize(("seconds", "verb"), [(1.2, "complete"), (12, "depart")])
def test_the_end_of_a_run_waits_for_a_loser_that_started_a_step_after_the_winner(seconds, verb):
    errors = [Declined()]
    tries = []

    async def slow(job):
        await asyncio.sleep(1.2 if errors else seconds)
        await job.using(retry_delay=60).astep("slow", lambda: tries.append(None) or throw(Declined()))

    async def workflow(job):
        branches = [asyncio.create_task(each) for each in (slow(job), job.astep("fast", asyncio.sleep, 1))]
        await asyncio.wait(branches, return_when=asyncio.FIRST_COMPLETED)
        await asyncio.sleep(0.5)
        if errors:
            raise errors.pop()

    world = simulate(workflow)
    assert world.run() == "fail"
    world.skip()
    assert (world.run(), len(tries)) == (verb, 1)


def test_a_departure_is_found_before_complete():
    completed = []

    def workflow(job):
        if world.journal.steps:
            completed.append(job.complete(connection=object()))
        job.sleep_for("nap", 1)

    world = simulate(workflow)
    assert [world.run(), world.run(), completed] == ["suspend", "depart", []]
    assert "reached complete()" in str(world.execution.error)


def test_the_steps_of_a_task_are_a_departure_whose_remedy_is_a_new_name():
    world = simulate(lambda job: pytest.fail("it has run"))
    world.write([{"kind": "run", "name": "a", "occurrence": 1, "order": 1}])
    assert world.run() == "depart" and "under a new name" in str(world.execution.error)


def test_a_signal_that_a_later_type_refuses_is_a_departure_once_it_was_received():
    types = [None]
    world = simulate(lambda job: [job.receive_signal("go", type=types[0]), job.sleep_for("nap", 1)])
    world.signal("go", "text")
    assert world.run() == "suspend"
    types[0] = int
    assert world.run() == "depart" and "an earlier run received the signal 'go'" in str(world.execution.error)


def delay_requests(world, seconds_by_text):
    """Delays each request whose body contains one of these texts."""

    def delayed(method, path, body=None, *args, **options):
        for text, seconds in seconds_by_text.items():
            if text in str(body):
                yield Sleep(seconds)
        return (yield from world.request(method, path, body, *args, **options))

    world.app._client.own.request = delayed


@pytest.mark.parametrize("exchange", ["refuse_signal", "accept_signal"])
def test_a_race_keeps_its_winner_if_a_loser_is_refusing_or_accepting_a_signal(exchange):
    winners = []

    async def workflow(job):
        if exchange == "accept_signal":
            await job.race([job.areceive_signal("go", type=int), job.asleep_for("limit", 60)])
        inner = job.race([job.areceive_signal("go", type=hint), job.astep("fast", asyncio.sleep, 1)])
        winners.append((await job.race({"inner": inner, "slow": job.astep("slow", asyncio.sleep, 2)})).key)
        await job.asleep_for("nap", 60)

    hint = str if exchange == "accept_signal" else int
    world = simulate(workflow)
    delay_requests(world, {exchange: 5})
    world.signal("go", "text")
    world.result()
    first, replayed = winners
    assert exchange in str(world.requests) and first == replayed


def test_a_wait_that_is_cancelled_while_it_refuses_a_signal_warns_once_and_keeps_the_order(caplog):
    winners = []

    async def send_signal():
        await asyncio.sleep(0.5)
        world.signal("go", "text")

    async def workflow(job):
        # The step has its order before the refusal starts, and wins while that is in flight.
        inner = job.race([job.areceive_signal("go", type=int), job.astep("send", send_signal)])
        winners.append((await job.race({"inner": inner, "slow": job.astep("slow", asyncio.sleep, 3)})).key)
        await job.asleep_for("nap", 60)

    world = simulate(workflow)
    delay_requests(world, {"'send'": 2, "refuse_signal": 5})
    world.result()
    assert "refuse_signal" in str(world.requests) and winners == ["inner", "inner"]
    warning = "signal 'go' is refused"
    assert (caplog.text.count(warning), str(world.logs).count(warning)) == (1, 1)


def test_a_signal_that_a_cancelled_wait_has_accepted_is_no_longer_refused():
    received = []

    async def workflow(job):
        await job.race([job.areceive_signal("go", type=int), job.astep("first", asyncio.sleep, 1)])
        accepting = asyncio.create_task(job.areceive_signal("go", type=str))
        await asyncio.sleep(1)
        accepting.cancel()
        await asyncio.wait([accepting])
        received.append(await job.areceive_signal("go", type=str))
        await job.areceive_signal("go", type=str)

    world = simulate(workflow)
    delay_requests(world, {"accept_signal": 5})
    world.signal("go", "text")
    assert (world.run(), received) == ("suspend", ["text"])
    assert "resume_after" not in world.execution.settlement.fields
    assert str(world.requests).count("accept_signal") == 1


@pytest.mark.parametrize("version", [0, 1.0, True, "2"])
def test_a_version_is_a_positive_integer(version):
    with pytest.raises(MillpondError, match="version is .*, expected an integer from 1"):
        Millpond().workflow(version=version)(throw)


@pytest.mark.parametrize("policy", ["short", "stately"])
def test_a_policy_that_replaces_waiting_jobs_is_refused_wherever_it_is_set(policy):
    first = Millpond()
    first.declare_queue("q", policy=policy)
    second = Millpond()
    second.workflow(queue="q")(throw)
    for declare in (lambda: first.workflow(queue="q")(throw), lambda: second.declare_queue("q", policy=policy)):
        with pytest.raises(MillpondError, match=f"policy is '{policy}', expected another for the workflow"):
            declare()
    world = simulate(lambda job: pytest.fail("it has run"))
    world.job["policy"] = policy
    assert world.run() == "terminal"


def test_a_task_has_version_1_and_no_workflow_context():
    def task():
        pytest.raises(RuntimeError, current_workflow)
        return current_job().version

    assert Simulation(task).result() == 1


def test_a_test_job_replays_after_every_step_so_that_a_value_from_outside_shows():
    app = Millpond()
    errors = [Declined(), Declined()]
    sent = []

    @app.workflow(retry_delay=3600)
    def sign_up():
        job = current_workflow()
        created = []
        job.step("create", lambda: throw(errors.pop()) if errors else created.append("user"))
        job.step("mail", lambda: sent.append(len(created)))
        return job.step("stubbed", throw, Declined())

    assert (TestJob(app, steps={"stubbed": (1,)}).run(sign_up.prepare()), sent) == ((1,), [0])

    @app.workflow
    async def stamp():
        sent.append(None)
        await current_workflow().astep(f"charge-{len(sent)}", int)

    with pytest.raises(DepartureError, match="stored step 'charge-2'"):
        TestJob(app).run(stamp.prepare())


def test_an_inline_workflow_retries_its_steps_and_takes_manual_retries():
    outages = {"ship": 3, "refund": 1}

    def call(name):
        outages[name] -= 1
        return name if outages[name] < 0 else throw(Declined())

    with Millpond(inline=True) as app:

        @app.workflow(version=3, retry_limit=2, log_failures=False)
        def order():
            job = current_workflow()
            with suppress(Declined):
                return [job.step("ship", call, "ship"), job.version]
            job.using(retries=0).step("refund", call, "refund")
            raise TerminalError("refunded")

        handle = order.enqueue()
        assert handle.retry() and handle.get().output["message"] == "refunded"
        with pytest.raises(
            MillpondError, match="steps is 'refund', expected the name of a step, call or wait that has"
        ):
            handle.retry(steps=["refund"])
        assert handle.retry(steps=["ship"]) and handle.result(0) == ["ship", 3]
        assert [step.optional for step in handle.steps()] == [False, True]


def test_a_compensation_from_before_a_named_retry_does_not_pass_for_that_of_a_later_failure():
    outages = {"charge", "ship"}
    effects = []

    def call(name):
        if name in outages:
            outages.remove(name)
            raise Declined()
        effects.append(name)

    with Millpond(inline=True) as app:

        @app.workflow(retry_limit=0, log_failures=False)
        def order():
            job = current_workflow()
            try:
                job.step("charge", call, "charge")
                job.step("ship", call, "ship")
            except Declined:
                job.step("refund", call, "refund")
                raise

        handle = order.enqueue()
        assert handle.retry(steps=["charge"])
        assert "would not run again for the failure of step 'ship'" in handle.get().output["message"]
        assert handle.retry() and handle.result(0) is None
        assert effects == ["refund", "charge", "ship"]


@pytest.mark.parametrize(("signals", "message"), [(0, "did not arrive"), (1, "for the failure of wait 'ok'")])
def test_nor_does_it_pass_for_the_timeout_of_a_later_wait_for_the_same_signal(
    local, drain, millpond_server, signals, message
):
    @local.workflow(log_failures=False)
    def order():
        job = current_workflow()
        try:
            job.receive_signal("ok", timeout=3600)
            job.receive_signal("ok", timeout=3600)
        except SignalTimeoutError:
            job.step("refund", int)
            raise

    def time_out():
        drain()
        millpond_server.time_out_wait(handle)
        drain()

    handle = order.enqueue()
    time_out()
    assert handle.retry(steps=["ok"])
    for _ in range(signals):
        handle.send_signal("ok")
    time_out()
    assert message in handle.get().output["message"]
