"""`@app.task`, `@app.workflow` and `app.stub`, and the older forms that they replace."""

from datetime import date, timedelta
from enum import Enum

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from support import WAIT, extend_tasks, failure

from millpond import Millpond, MillpondError, Schedule, current_job, current_workflow
from millpond.testing import TestJob

generated = settings(max_examples=60, deadline=None, database=None, suppress_health_check=list(HealthCheck))


def some(**options):
    return st.fixed_dictionaries({}, optional=options)


values = st.recursive(st.none() | st.integers(-9, 9) | st.text(max_size=3), st.lists, max_leaves=3)
rates = st.fixed_dictionaries({"max": st.integers(1, 9), "per": st.integers(1, 9)})
job_options = some(
    retry_limit=st.integers(0, 9), expire_in=st.integers(1, 99), priority=st.integers(-3, 3), group=st.just("g")
)
queue_options = some(
    policy=st.sampled_from(["singleton", "exclusive"]),
    rate_limit=rates,
    group_rate_limit=rates,
    concurrency_max=st.integers(1, 9),
    circuit_breaker=st.just(True),
    limit=st.just("model"),
    annotations=st.just({"team": "shop"}),
)
group_limits = some(group_limit=st.integers(1, 9))
worker_options = some(concurrency=st.integers(1, 9), timeout=st.integers(1, 9), min_priority=st.integers(0, 3))
expressions = st.sampled_from(["0 3 * * *", "FREQ=DAILY", 30, timedelta(hours=2)])
schedule_options = some(
    key=st.text("ab", min_size=1), missed=st.just("once"), overlap=st.sampled_from(["allow", "skip"])
)


def echo(value=None):
    return value


def outcome(app, task, value):
    job = task.prepare(value)
    return app._registry.plan([]), job.queue, job.fields, job._follows_transaction


@generated
@given(job_options, queue_options, group_limits, expressions, schedule_options, values, st.booleans())
def test_a_task_equals_declare_queue_and_periodic(job, queue, groups, expression, options, value, is_workflow):
    old, new = Millpond(), Millpond()
    if queue or groups:
        old.declare_queue("q", **queue, **groups)
    task = (old.workflow if is_workflow else old.task)(queue="q", **job)(echo)
    old.periodic(expression, kwargs={"value": value}, **options)(task)
    schedule = Schedule(expression=expression, kwargs={"value": value}, **options)
    same = (new.workflow if is_workflow else new.task)(queue="q", schedule=schedule, **job, **queue, **groups)(echo)
    assert outcome(new, same, value) == outcome(old, task, value)


@generated
@given(job_options, queue_options, group_limits, worker_options, expressions, schedule_options, values, st.booleans())
def test_a_portable_task_equals_a_queue_task(job, queue, groups, worker, expression, options, value, is_named):
    old, new = Millpond(), Millpond()
    name = "named" if is_named else None
    task = old.queue_task(name, **job, **queue, **groups, **worker)(echo)
    old.periodic(expression, args=[value], **options)(task)
    schedule = Schedule(expression=expression, input=value, **options)
    same = new.task(name=name, portable=True, schedule=schedule, **job, **queue, **groups, **worker)(echo)
    assert outcome(new, same, value) == outcome(old, task, value)
    assert (same.queue, same.prepare(value).fields["data"]) == (name or "echo", value)


@generated
@given(job_options, queue_options, st.dates())
def test_a_portable_stub_equals_that_of_queue_task(job, queue, day):
    old, new = Millpond(), Millpond()
    stub = old.queue_task("remote", input=date, result=int, **job, **queue)
    same = new.stub("remote", portable=True, input=date, result=int, **job, **queue)
    assert outcome(new, same, day) == outcome(old, stub, day)


@generated
@given(job_options, st.dates())
def test_a_stub_sends_the_payload_of_its_task(job, day):
    def due(day: date) -> None: ...

    task = Millpond().task(name="due", queue="q", typed=True, **job)(due)
    app = Millpond()
    stub = app.stub("due", queue="q", input=date, **job)
    assert stub.prepare(day).fields == task.prepare(day).fields | {"declared_options": []}
    assert app._registry.queues == []


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"rate_limit": {"max": 1, "per": 1}}, "rate_limit is .* give .*echo its own queue="),
        ({"group_limit": 1}, "group_limit is .* its own queue="),
        ({"concurrency_max": 0}, "concurrency_max is 0"),
        ({"queue": "q", "concurrency": 2}, "concurrency is 2, expected none without portable=True"),
        ({"batch_size": 2}, "batch_size is 2, expected none without portable=True"),
        ({"timeout": 2}, "the timeout of a job is expire_in"),
        ({"portable": 1}, "portable is 1, expected True or False"),
        ({"portable": True, "queue": "default"}, "queue is 'default', expected none with portable=True"),
        ({"portable": True, "batch_size": 0}, "batch_size is 0, expected an integer from 1 to 1000"),
        ({"portable": True, "batch_size": 2, "typed": True}, "typed is True, expected none with batch_size"),
        ({"portable": True, "batch_size": 2, "concurrency": 1}, "concurrency is 1, expected none with batch_size"),
        ({"schedule": {"time_zone": "UTC"}}, "expression is None"),
        ({"schedule": {"expression": 1, "zone": "UTC"}}, "zone is not an option"),
        ({"schedule": {"expression": 1, "input": 1, "args": [2]}}, "input is 1, expected none with args or kwargs"),
        ({"schedule": {"expression": 1, "args": "ab"}}, "args is 'ab', expected a list"),
        ({"schedule": {"expression": 1, "overlap": "no"}}, "overlap is 'no', expected allow or skip"),
        ({"schedule": {"expression": 1, "overlap": "skip"}, "dedup_key": "k"}, "dedup_key is 'k', expected none"),
        ({"schedule": [1, 2]}, "a different key for each schedule"),
    ],
)
def test_bad_options_are_refused(options, message):
    pytest.raises(MillpondError, lambda: Millpond().task(**options)(echo)).match(message)


def test_the_tasks_of_a_queue_must_agree_on_its_options():
    app = Millpond()
    app.task(name="first", queue="q", concurrency_max=2, group_limit=1)(echo)
    app.task(name="second", queue="q", concurrency_max=2, group_limit=1)(echo)
    for options in ({"concurrency_max": 3, "group_limit": 1}, {"concurrency_max": 2, "group_limit": 2}, {}):
        pytest.raises(MillpondError, app.task(name="third", queue="q", **options), echo).match("every task of the")
    pytest.raises(MillpondError, app.declare_queue, "q", concurrency_max=3).match("as the tasks of q have")
    pytest.raises(MillpondError, app.declare_queue, "q", group_limit=3).match("as the tasks of q have")
    for options in ({"queue": "short"}, {"portable": True}):
        pytest.raises(MillpondError, app.workflow(policy="short", **options), echo).match("policy is 'short'")
    pytest.raises(MillpondError, app.workflow, portable=True, batch_size=2).match("none in a workflow")


def test_a_portable_task_can_be_a_workflow(local, drain, millpond_server):
    @local.workflow(portable=True, version=2)
    def order(day: date) -> date:
        job = current_workflow()
        job.sleep_for("nap", 3600)
        return job.step("next", lambda: None) or day + timedelta(job.version)

    handle = order.enqueue(date(2027, 1, 1))
    drain()
    job = handle.get()
    assert (job.data, job.workflow.name, job.workflow.version) == ("2027-01-01", "order", 2)
    assert (local.check_waiting_jobs().checked, local.check_waiting_jobs().problems) == (1, [])
    millpond_server.skip_sleep(handle)
    drain()
    assert handle.result(0) == date(2027, 1, 3)


def test_a_worker_runs_a_portable_workflow_and_a_batch_task(tasks, worker):
    extend_tasks("""
        from millpond import current_workflow

        @app.workflow(portable=True)
        def nap(value):
            current_workflow().sleep_for("nap", 0.1)
            return value

        @app.task(portable=True, batch_size=3, no_retry_on=ValueError)
        def embed(jobs: list[object]) -> list[object]:
            return [[job.data, len(jobs)] if job.data else ValueError("empty") for job in jobs]
    """)
    embed = tasks.app.stub("embed", portable=True)
    a, empty, b = tasks.app.enqueue_all(map(embed.prepare, ["a", "", "b"]))
    worker()
    assert tasks.app.stub("nap", portable=True).enqueue({"task": "x"}).result(WAIT) == {"task": "x"}
    assert (a.result(WAIT), b.result(WAIT), failure(empty)["message"]) == (["a", 3], ["b", 3], "empty")
    assert empty.get().retry_count == 0


def test_a_stub_calls_the_task_of_another_service(local, drain):
    @local.task(name="billing.due", queue="billing", typed=True)
    def due(day: date, days: int = 1) -> date:
        return day + timedelta(days)

    shop = Millpond()
    typed = shop.stub("billing.due", queue="billing", input=date, result=date)
    handles = [typed.enqueue(date(2027, 1, 1)), shop.stub("billing.due", queue="billing").enqueue("2027-01-01", days=2)]
    drain()
    assert [handle.result(0) for handle in handles] == [date(2027, 1, 2), "2027-01-03"]
    pytest.raises(MillpondError, typed, date.min).match("is a stub")
    pytest.raises(MillpondError, shop.periodic(1, args=[date.min]), typed).match("not a stub")
    pytest.raises(MillpondError, shop.stub, "x", fair=True).match("fair is not an option")


@pytest.mark.parametrize("form", ["task", "workflow", "stub"])
def test_a_queue_argument_is_validated_and_an_enum_gives_its_value(local, form):
    def declare(queue):
        if form == "stub":
            return local.stub("send", queue=queue)
        return getattr(local, form)(name="send", queue=queue)(lambda: None)

    for queue in (None, 5):
        assert pytest.raises(MillpondError, declare, queue).value.field == "queue"
    queues = Enum("Queues", {"EMAILS": "emails"}, type=str)
    assert declare(queues.EMAILS).enqueue().get().queue == "emails"


@pytest.mark.parametrize("portable", [False, True])
def test_a_stub_refuses_the_options_that_only_a_worker_applies(portable):
    app = Millpond()
    rules = dict.fromkeys(["retry_on", "no_retry_on", "outage_on", "errors"], ValueError) | {"log_failures": False}
    for option, value in (rules | {"concurrency": 1, "group_limit": 1, "batch_size": 2}).items():
        error = pytest.raises(MillpondError, app.stub, "remote", portable=portable, **{option: value})
        assert error.value.field == option and error.match("set it on the task in the service that runs it")
    app.stub("remote", portable=portable, typed=False, signals={"go": None}, cost=lambda: 1, default_cost=2)
    app.queue_task("older", input=None, **rules)


def test_a_unit_test_replaces_the_call_of_a_stub():
    app = Millpond()
    due = app.stub("billing.due", queue="billing", input=date, result=date)
    year = app.task(name="year")(lambda: current_job().call("due", due.prepare(date(2027, 12, 31))).year)
    assert TestJob(app, steps={"due": lambda day: day + timedelta(1)}).run(year.prepare()) == 2028


@pytest.mark.parametrize(
    ("undo", "problem"),
    [
        (lambda seat, note="": None, None),
        (lambda *args, **kwargs: None, None),
        (lambda: None, "too many positional arguments"),
        (lambda seat: None, "too many positional arguments"),
        (lambda seat, note: None, "missing a required argument: 'note'"),
        (lambda place, note="": None, "'place'"),
    ],
)
def test_a_worker_warns_of_a_failure_task_with_other_parameters(undo, problem, logged):
    app = Millpond()
    app.task(name="book", on_failure="undo")(lambda seat, note="": None)
    app.task(name="undo")(undo)
    app._registry.plan([])
    assert [problem in each and "on_failure of book" in each for each in logged()] == [True] * bool(problem)


def test_a_worker_warns_of_a_failure_task_of_the_other_kind(logged):
    app = Millpond()
    app.task(name="book", portable=True, on_failure="undo")(echo)
    app.task(name="undo")(echo)
    app._registry.plan([])
    [warning] = logged()
    assert "on_failure of book is 'undo', which is not portable" in warning
