"""A raw job queue stands in for the other language, so each test states the JSON that both sides see."""

import asyncio
import functools
import inspect
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone

import pytest
from pydantic import BaseModel, ConfigDict
from pydantic.alias_generators import to_camel
from support import eventually, extend_tasks, failure

from millpond import JobFailedError, Millpond, MillpondError, ResultTimeoutError, current_job

NOON = datetime(2027, 1, 2, 14, tzinfo=timezone(timedelta(hours=2)))


@dataclass
class Stop:
    arrives_at: datetime
    gate: str | None = None


class Trip(BaseModel):
    model_config = ConfigDict(alias_generator=to_camel, validate_by_name=True)
    all_stops: list[Stop]
    seat_count: int = 1
    promo_code: str | None = None
    paid_by: str | None = None


TRIP = Trip(all_stops=[Stop(NOON)], paid_by=None)
TRIP_JSON = {"allStops": [{"arrivesAt": "2027-01-02T12:00:00Z"}], "seatCount": 1, "paidBy": None}


def test_a_stub_sends_bare_json_and_reads_results_and_errors(local, drain):
    book = local.queue_task("book", input=Trip, result=Trip, retry_limit=0, fair=True, signals={"change": Trip})
    booked = book.using(singleton_key="k", debounce_delay=0).enqueue(TRIP)
    refused = book.enqueue(TRIP)
    booked.send_signal("change", TRIP)
    assert drain() == []
    queue = local.job_queue("book")
    first, second = queue.fetch(2)
    assert (first.data, booked.steps()[0].result, first.raw["singleton_key"]) == (TRIP_JSON, TRIP_JSON, "k")
    assert queue.get().raw["spec"]["fair"]
    queue.complete(first, TRIP_JSON)
    queue.fail(second, {"name": "RangeError", "message": "sold out"})
    assert booked.result(0) == TRIP
    pytest.raises(JobFailedError, refused.result, 0).match("RangeError: sold out")
    pytest.raises(MillpondError, book, TRIP).match("is a stub")
    pytest.raises(MillpondError, book.enqueue, {}).match("input.allStops is missing")


def test_a_task_takes_bare_json_through_steps_flows_and_batches(local, drain):
    @local.queue_task(signals={"change": Trip})
    async def book(trip: Trip) -> Trip:
        assert (current_job().task, trip) == ("book", TRIP)
        return await current_job().areceive_signal("change")

    @local.queue_task("count-seats")
    def count():
        return [trip.seat_count for trip in current_job().parent_outputs(book).values()]

    @local.queue_task
    def page(size: int = 20) -> int:
        return size

    flow = local.flow()
    raw = flow.add("raw", local.job_queue("book").prepare(TRIP_JSON | {"task": "another"}))
    last = flow.add("last", count.prepare(), depends_on=[raw, flow.add("page", page.prepare(size=3))])
    flow.enqueue()
    batch = local.send_batch([page.prepare(1)], final=page.prepare())
    drain()
    raw.send_signal("change", TRIP_JSON)
    drain()
    assert (raw.result(0), last.result(0), batch.result(0)) == (TRIP_JSON, [1], 20)


def test_a_step_keeps_the_type_of_a_stubs_handle(local, drain):
    clock = local.queue_task("clock", result=datetime)

    @local.task
    def ask():
        handle = current_job().step("ask", clock.enqueue)
        local.job_queue("clock").complete(local.job_queue("clock").fetch(), "2027-01-02T12:00:00.000Z")
        return handle.result(0) == NOON

    handle = ask.enqueue()
    drain()
    assert handle.result(0) is True


def test_without_a_worker_a_refused_type_or_signature_fails_at_once(local, drain):
    @local.queue_task
    def book(trip: Trip) -> None: ...

    local.task(name="old")(lambda: None)
    by_type = local.job_queue("book").send({})
    by_signature = local.job_queue("default").send({"task": "old", "kwargs": {"new": 1}})
    assert [job.state for job in drain()] == ["failed"] * 2
    assert "trip.allStops is missing" in failure(by_type)["message"]
    assert "unexpected keyword argument 'new'" in failure(by_signature)["message"]


def test_a_worker_gets_the_options_of_tasks_and_not_of_stubs():
    app = Millpond()
    app.queue_task("remote", input=int, concurrency_max=1)
    app.queue_task("tick", schedule=60, concurrency=2, group_limit=1, priority=4, policy="short")(lambda: None)
    app.queue_task("tick", input=None, priority=9)
    plan = app._registry.plan([])
    assert plan["queues"] == plan["declarations"]["applied"] == ["tick"]
    assert plan["declarations"]["queues"]["tick"] == {"options": {"priority": 4, "policy": "short"}}
    assert (plan["concurrency"], plan["fetch_options"]) == ({"tick": 2}, {"tick": {"group_limit": {"default": 1}}})
    job = {"priority": 4, "declared_options": ["priority"], "data": None}
    assert [(each["key"], each["job"]) for each in plan["schedules"]] == [("tick", job)]


def test_a_bad_declaration_is_refused_by_name():
    app = Millpond()
    task = app.queue_task("taken")(lambda: None)
    for declare, message in [
        (lambda: app.queue_task("a")(lambda first, second: None), "one positional parameter"),
        (lambda: app.queue_task("a", concurrency=0)(lambda: None), "concurrency is 0"),
        (lambda: app.queue_task("a", timeout=0)(lambda: None), "timeout is 0"),
        (lambda: app.queue_task("a", input=int, schedule=60), "schedule is not an option"),
        (lambda: app.queue_task("b", schedule=60)(lambda days: None), "schedule is 60.*b needs an input"),
        (lambda: app.queue_task("c", schedule={"expression": 60, "input": 1})(lambda: None), "c takes none"),
        (lambda: app.periodic(60)(app.queue_task("a", input=None)), "not a stub"),
        (lambda: app.queue_task("taken")(lambda: None), "without another task"),
        (lambda: app.task(queue="taken")(lambda: None), "or a portable task"),
        (lambda: app.handler("taken")(print), "without tasks"),
        (task.using(queue="other").prepare, "has its own"),
    ]:
        pytest.raises(MillpondError, declare).match(message)
    pytest.raises(AttributeError, lambda: app.queue_task("a").enqueue()).match("pass input= or result=")


def test_a_schedule_has_an_input_and_a_time_zone():
    app = Millpond()
    app.queue_task("a", schedule={"expression": "0 2 * * *", "input": 7, "time_zone": "Asia/Tokyo"})(lambda days: None)
    [schedule] = app._registry.plan([])["schedules"]
    assert (schedule["job"], schedule["time_zone"]) == ({"data": 7}, "Asia/Tokyo")


def test_the_timeout_of_a_result_quotes_a_workers_refusal(tasks, worker):
    worker()
    handle = tasks.app.job_queue(tasks.add.queue).send({"task": tasks.add.name, "kwargs": {"a": 1}})
    eventually(lambda: "refused this input" in str(pytest.raises(ResultTimeoutError, handle.result, 0).value))
    assert handle.get().retry_count == 0


def test_inline_tasks_share_an_event_loop():
    loops = []
    with Millpond(inline=True) as app:

        @app.queue_task
        async def note() -> None:
            loops.append(asyncio.get_running_loop())

        app.enqueue_all([note.prepare()] * 2)
    assert loops[0] is loops[1]


def test_a_failure_has_the_public_json_attributes_of_its_exception(local, drain):
    cycle = []
    cycle.append(cycle)
    left_out = {"_own": 1, "client": object(), "cycle": cycle, "rate": float("nan"), "rows": [0] * 9999, "cause": 1}
    left_out |= {"name": "Ada", "params": ["Ada"], "nothing": None}
    kept = {"balance": 1.5, "limits": {"daily": [1, None]}, "hide_parameters": True}
    changed = {"api_key": "k", "sent": {"headers": [("Cookie", "c")], "url": "x://u:p@h"}, "body": "a" * 9999}

    @local.queue_task(retry_limit=0)
    def charge():
        error = ValueError("declined")
        vars(error).update(left_out | kept | changed)
        raise error

    handle = charge.enqueue()
    drain()
    stored = failure(handle)
    assert "in charge" in stored.pop("stack")
    assert stored == kept | {
        "name": "ValueError",
        "message": "declined",
        "api_key": "[redacted]",
        "sent": {"headers": [["Cookie", "[redacted]"]], "url": "x://u:[redacted]@h"},
        "body": "a" * 1000,
    }


@pytest.mark.parametrize("is_logged", [True, False])
def test_a_task_chooses_whether_its_failures_are_logged(local, drain, caplog, is_logged):
    handle = local.queue_task("q", retry_limit=0, log_failures=is_logged)(lambda: 1 / 0).enqueue()
    drain()
    assert (failure(handle)["name"], "failed in attempt" in caplog.text) == ("ZeroDivisionError", is_logged)


@pytest.mark.parametrize("copies_signature", [False, True])
def test_a_decorator_can_supply_arguments(local, drain, copies_signature):
    def price(trip: Trip, *, fare: int) -> int:
        return trip.seat_count * fare

    @functools.wraps(price)
    def with_fare(*args, **kwargs):
        return price(*args, fare=7, **kwargs)

    if copies_signature:
        with_fare.__signature__ = inspect.signature(price)
    local.task(name="price", typed=True)(with_fare)
    task = local.queue_task(with_fare)
    handles = [local.job_queue("default").send({"task": "price", "args": [TRIP_JSON]}), task.enqueue(TRIP)]
    drain()
    assert [handle.result(0) for handle in handles] == [7, 7]
    pytest.raises(TypeError, task.enqueue, TRIP, fare=1).match("price: .*'fare'")
    pytest.raises(TypeError, local.queue_task("undecorated"), price).match("'fare'")


def test_a_timeout_holds_against_a_senders_expire_in(tasks, worker):
    extend_tasks("""
        import asyncio, datetime

        @app.queue_task(timeout=datetime.timedelta(seconds=0.2), retry_limit=0)
        async def endless():
            await asyncio.Event().wait()
    """)
    worker()
    stored = failure(tasks.app.job_queue("endless").send(expire_in=3600))
    assert (stored["name"], stored["message"]) == ("TaskTimeout", "the task did not finish within its timeout of 0.2 s")


def test_the_shared_loop_closes_the_connections_of_a_closed_client():
    sessions = []
    app = Millpond(inline=True)

    @app.queue_task
    async def connect() -> None:
        await app.ajob_queues()
        sessions.append(await app._client.connection.transport.session(False))

    for _ in range(2):
        with app:
            connect.enqueue().result(0)
    assert sessions[0].closed
