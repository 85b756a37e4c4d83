"""Named limits, the costs of jobs, and holds."""

import asyncio
import json
import math
import runpy
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import psycopg
import pytest
from sample_codec import Scrambler
from support import WAIT, SecuredServer, extend_tasks

from millpond import LimitGroup, Millpond, MillpondError, SnoozeError, current_job
from millpond._declarations import Declarations
from millpond._operation import run
from millpond.testing import TestJob

HOUR = 3600


def start(app):
    return run(Declarations(app._client.connection, app._registry.plan([])["declarations"]).apply(None))


def costs(app, queue):
    return sorted(job.cost for job in app.job_queue(queue).find_jobs())


def test_tasks_share_a_limit_that_only_a_worker_or_an_operator_changes(local, drain):
    def release(maximum):
        app = Millpond()
        model = app.limit("model", max=maximum, per=timedelta(hours=1))
        app.limit("spare", max=maximum, per=1)
        summarize = app.queue_task("summarize", limit=model, cost=len)(lambda text: None)
        translate = app.task(name="translate", queue="texts", limit="model", default_cost=3)(lambda: None)
        return app, summarize, translate

    app, summarize, translate = release(10)
    summarize.enqueue("four")
    assert "cost" not in translate.prepare().fields
    translate.enqueue()
    app.job_queue("texts").send({"task": "translate"})
    assert len(drain()) == 3
    newer, summarize, _ = release(11)
    waiting = summarize.enqueue("a")
    assert local.job_queue("summarize").fetch() == []
    assert "model" in waiting.why()
    info = asyncio.run(local.limit("model").aget())
    assert (info.max, info.per, info.used, info.queues) == (10, HOUR, 10, ["summarize", "texts"])

    start(newer)
    assert [(each.name, each.max) for each in local.limits()] == [("model", 11), ("spare", 11)]
    assert [job.id for job in drain()] == [waiting.id]
    local.limit("model", max=50, per=HOUR).ensure()
    start(newer)
    assert newer.limit("model").get().max == 50
    assert local.limit("new", max=1, per=1).get().used == 0
    assert local.job_queue("plain").ensure(limit=local.limit("own", max=1, per=1)).raw["spec"]["limit"] == "own"


def test_a_sender_that_starts_first_on_a_narrow_key_sends_the_cost_of_the_plaintext(database, request):
    server = SecuredServer("--database-url", database)
    request.addfinalizer(server.kill)
    admin = Millpond(url=server.url, api_key=server.ADMIN_KEY)

    def sender(**reach):
        app = Millpond(url=server.url, api_key=server.create_key(role="sender", **reach), codec=Scrambler())
        app.limit("unreachable", max=1, per=1)
        return app, app.queue_task("ask", limit=app.limit("model", max=9, per=HOUR), cost=len)(lambda text: None)

    _, unnamed = sender(queues=["ask"])
    pytest.raises(MillpondError, unnamed.enqueue, "a").match("model")
    assert admin.limits() == admin.job_queues() == []
    app, ask = sender(queues=["ask"], limits=["model"])
    with psycopg.connect(database) as connection:
        for each in (connection, None):
            ask.using(connection=each).enqueue("a")
            flow = app.flow()
            flow.add("first", ask.prepare("ab"))
            flow.enqueue(connection=each)
            app.send_batch([ask.prepare("abc")], final=ask.prepare("abcd"), connection=each)
        connection.commit()
        pytest.raises(psycopg.Error, ask.using(connection=connection).enqueue, "a" * 10).match("10.*model")
    pytest.raises(MillpondError, app.enqueue_all, [ask.prepare(""), ask.prepare("a" * 10)]).match("cost.*10.*model")
    asyncio.run(unnamed.aenqueue("abcde"))
    assert costs(admin, "ask") == [1, 1, 2, 2, 3, 3, 4, 4, 5]


@dataclass
class Document:
    tokens: float


def test_a_cost_function_gets_the_arguments_as_the_task_does():
    app = Millpond(typed=True)
    app.declare_queue("default", limit="model", default_cost=2)

    def ask(document: Document, reply: int = 10): ...

    whole = app.task(name="whole", cost=lambda doc, reply: doc.tokens + reply)(ask)
    first = app.task(name="first", cost=lambda doc: doc.tokens)(ask)
    fixed = app.task(name="fixed", default_cost=4)(ask)
    tick = app.queue_task("tick", limit="model", cost=len, schedule=60)(lambda text="abc": None)
    jobs = [
        whole.prepare({"tokens": 0.5}),
        whole.prepare(reply=1, document=Document(1)),
        first.prepare(document=Document(7)),
        first.using(cost=0).prepare(Document(7)),
        fixed.using(queue="other").prepare(Document(7)),
        tick.prepare(),
        app.queue_task("remote", input=None, default_cost=5).prepare(),
    ]
    unit = TestJob(app, steps={"all": [None] * len(jobs)})
    unit.run(app.task(name="caller")(lambda: current_job().call_all("all", jobs)).prepare())
    assert [job.options["cost"] for job in unit.sent] == [11, 2, 7, 0, 4, 3, 5]
    plan = app._registry.plan([])
    assert plan["schedules"][0]["job"]["cost"] == 3
    assert plan["declarations"]["queues"]["default"]["options"] == {"limit": "model", "cost": 2}


def test_bad_options_are_refused_by_name_and_store_nothing(local):
    def task(name="task", **options):
        return local.task(name=name, **options)(lambda: None)

    model = local.limit("model", max=10, per=1)
    limited = task("first", queue="q", limit=model)
    task("second", queue="q", limit="model", circuit_breaker=False)
    for declare, message in [
        (lambda: local.limit("a", max=0, per=1), "max is 0"),
        (lambda: local.limit("a", max=1), "per is None"),
        (lambda: local.limit("a", max=1, per=1, per_group=1).get(), "the limit a: per_group"),
        (lambda: local.limit("a", concurrency=None), "max is None.*concurrency or group_concurrency"),
        (lambda: local.limit("a", concurrency=0), "concurrency is 0.*1 to 1000000"),
        (lambda: local.limit("a", group_concurrency=True), "group_concurrency is True"),
        (lambda: local.limit("a", concurrency=1, per=1), "max is None"),
        (lambda: local.limit("a", concurrency=1, per_group=True), "per_group is True.*only to a rate"),
        (lambda: local.limit("a", concurrency=1, count_resumes=False), "count_resumes is False"),
        (lambda: task(queue="r", limit=local.limit("b", concurrency=1), cost=len), "cost is.*the limit b lacks"),
        (lambda: local.limit("model", max=11, per=1), "other options"),
        (lambda: local.limit("missing").get(), "missing"),
        (lambda: task(limit=model), "its own queue="),
        (lambda: task(queue="q"), "limit is None, expected 'model'"),
        (lambda: task(queue="q", limit=model, circuit_breaker=True), "circuit_breaker is True"),
        (lambda: local.declare_queue("q", limit="other"), "as the tasks of q"),
        (lambda: limited.using(queue="free"), "declares a limit"),
        (lambda: task(queue="r", limit={"max": 1}), "result of app.limit"),
        (lambda: task(cost=len), "without a limit"),
        (lambda: local.queue_task("a", default_cost=1)(lambda: None), "default_cost is 1.*without a limit"),
        (lambda: task(queue="r", limit=model, cost=5), "fixed number is default_cost"),
        (lambda: limited.using(cost=-1), "cost is -1"),
        (lambda: task("nan", queue="q", limit=model, cost=lambda: math.nan).enqueue(), "cost is nan"),
        (lambda: task("none", queue="q", limit=model, cost=lambda: None).enqueue(), "cost is None"),
        (lambda: task("typo", queue="r", limit="modle").enqueue(), "modle"),
        (
            lambda: local.queue_task("a", input=None, limit=model, default_cost=11).enqueue(),
            "default_cost is 11.*model",
        ),
        (lambda: SnoozeError(1, hold="tenant"), "hold is 'tenant'"),
        (lambda: SnoozeError(1, hold="group", hold_queue=True), "hold_queue"),
    ]:
        pytest.raises(MillpondError, declare).match(message)
    other = Millpond()
    other.task(name="dear", queue="s", limit=other.limit("model", max=10, per=1), default_cost=11)(lambda: None)
    pytest.raises(MillpondError, start, other).match("default_cost is 11.*model")
    pytest.raises(MillpondError, task("dear", queue="s", limit=model, default_cost=11).enqueue).match(
        "default_cost is 11.*model"
    )
    assert local.limits() == local.job_queues() == []


def test_a_default_cost_that_cannot_fit_is_refused_in_an_existing_queue_or_limit(local):
    model = local.limit("model", max=10, per=1)
    queues = [local.job_queue(name) for name in ("shared", "own")]
    for queue in queues:
        queue.ensure(limit=model)
    shared = local.task(name="dear", queue="shared", limit=model, default_cost=11)(lambda: None)
    own = local.queue_task("own", limit=model, default_cost=11)(lambda: None)
    named = Millpond().task(name="named", queue="new", limit="model", default_cost=11)(lambda: None)
    for task in (shared, own, named):
        pytest.raises(MillpondError, task.enqueue).match("cost is 11.*model")
    assert len(local.job_queues()) == 2
    assert [costs(local, name) for name in ("shared", "own")] == [[], []]
    Millpond().limit("model", max=11, per=1).ensure()
    assert shared.enqueue().get().cost == 11


def test_an_older_server_is_refused_by_name(proxy):
    missing = 404, json.dumps({"code": "not_found", "effect": "none"}).encode()
    proxy.before = lambda path, _: missing if "/limits" in path or path.endswith(":declare") else None
    for option, value in {"limit": "model", "circuit_breaker": True}.items():
        app = Millpond(url=proxy.url)
        task = app.queue_task("ask", **{option: value})(lambda: None)
        pytest.raises(MillpondError, task.enqueue).match(f"{option} of ask needs a newer")
        pytest.raises(MillpondError, start, app).match(f"{option} of ask needs a newer")
    pytest.raises(MillpondError, app.limit("model", max=1, per=1).get).match("limit needs a newer")


def test_a_snooze_holds_its_group_or_limit_until_run_deferred(local, millpond_server, drain, logged):
    def snooze(hold):
        if hold and is_refusing:
            raise SnoozeError(HOUR, hold=hold)

    is_refusing = True
    api = local.limit("api", max=100, per=HOUR, per_group=True)
    read = local.queue_task("read", limit=api)(snooze)
    write = local.queue_task("write", limit=api)(lambda hold: current_job().using(retries=1).step("s", snooze, hold))
    free = local.queue_task("free")(snooze)
    assert pytest.raises(SnoozeError, TestJob(local).run, write.prepare("group")).value.hold == "group"
    write.using(group="a").enqueue("group")
    drain()
    assert ([each.id for each in api.get().held_groups], api.get().groups) == (["a"], (LimitGroup("a", 1),))
    read.using(group="a").enqueue(None)
    other = read.using(group="b").enqueue("limit")
    assert [job.id for job in drain()] == [other.id]
    assert local.job_queue("write").get().limit_held_until == api.get().held_until is not None
    local.job_queue("write").clear_hold(limit=True)
    assert api.get().held_until is None

    local.enqueue_all([free.prepare("group"), free.prepare("limit"), free.using(group="c").prepare("group")])
    assert [job.state for job in drain()] == ["created"] * 3
    assert [line.partition(" of ")[0] for line in logged()] == ["cannot hold the group", "cannot hold the limit"]
    assert logged()[-1].endswith(": the queue free has no limit")
    api.hold(HOUR)
    local.job_queue("free").hold(HOUR, group_id="d")
    assert [each.id for each in local.job_queue("free").get().held_groups] == ["c", "d"]
    is_refusing = False
    millpond_server.run_deferred()
    assert [job.state for job in drain()] == ["completed"] * 6


def test_a_snooze_of_a_month_holds_for_14_days(local, drain):
    @local.queue_task("monthly", limit=local.limit("quota", max=10, per=1), cost=lambda: 3)
    def monthly():
        assert current_job().cost == 3
        raise SnoozeError(timedelta(days=30), hold="limit")

    monthly.enqueue()
    [job] = drain()
    ends = job.start_at, local.limit("quota").get().held_until
    assert [round((end - job.create_time) / timedelta(days=1)) for end in ends] == [30, 14]
    assert (job.cost, job.retry_count) == (3, 0)


@pytest.mark.parametrize("form", ["retries", "gather", "exception group"])
def test_parallel_snoozes_keep_the_longest_hold_of_each_scope(local, drain, form):
    limit = local.limit("api", max=10, per=1)

    @local.queue_task("ask", limit=limit)
    async def ask():
        holds = [("group", 1), ("limit", 2), ("group", 3), ("limit", 1)]
        snoozes = [SnoozeError(timedelta(days=days), hold=hold) for hold, days in holds]
        if form == "exception group":
            raise ExceptionGroup("snoozes", snoozes)
        started = asyncio.Barrier(len(snoozes))

        async def fail(snooze):
            await started.wait()
            raise snooze

        steps = current_job().using(retries=1) if form == "retries" else current_job()
        await asyncio.gather(*(steps.astep(f"s{index}", fail, each) for index, each in enumerate(snoozes)))

    ask.using(group="a").enqueue()
    [job] = drain()
    ends = [*(each.until for each in local.job_queue("ask").get().held_groups), limit.get().held_until]
    assert [end and round((end - job.create_time) / timedelta(days=1)) for end in ends] == [3, 2]
    assert (job.state, job.retry_count) == ("created", 0)


def test_a_snooze_that_the_task_has_handled_holds_nothing(local, drain):
    def snooze(hold):
        raise SnoozeError(HOUR, hold=hold)

    @local.queue_task("ask")
    def ask():
        try:
            current_job().step("first", snooze, "queue")
        except SnoozeError:
            current_job().step("fallback", snooze, None)

    ask.enqueue()
    assert [job.state for job in drain()] == ["created"]
    assert "held_until" not in local.job_queue("ask").get().raw["status"]


BATCH_HANDLER = """
from millpond import Millpond, SnoozeError

app = Millpond()
app.declare_queue("embed", limit=app.limit("model", max=100, per=3600), default_cost=2)

@app.batch_handler("embed", batch_size=3)
def embed(jobs):
    raise SnoozeError(3600, hold="limit")
"""


def test_a_worker_stores_a_hold_before_it_fetches_again(app, proxy, worker):
    def refuse_first_hold(path, _):
        if path.endswith(":hold") and proxy.paths.count(path) == 1:
            return 503, b""

    proxy.before = refuse_first_hold
    Path("tasks.py").write_text(BATCH_HANDLER)
    app.enqueue_all([app.job_queue("embed").prepare()] * 9)
    assert worker("--drain", "--concurrency", "1", MILLPOND_URL=proxy.url).wait(WAIT) == 0
    assert (app.limit("model").get().used, app.job_queue("embed").get().deferred_count) == (6, 3)


def test_a_task_sees_its_cost_in_a_worker_and_in_tests(tasks, worker):
    extend_tasks("""
        @app.task(queue="model", limit=app.limit("model", max=1000, per=1), default_cost=4)
        def cost():
            return current_job().cost
    """)
    handles = [tasks.app.job_queue("model").send({"task": "tasks.cost"}, **options) for options in ({"cost": 40}, {})]
    assert worker("--drain").wait(WAIT) == 0
    assert [handle.result(0) for handle in handles] == [40, 4]
    module = runpy.run_path("tasks.py", run_name="tasks")
    assert TestJob(module["app"]).run(module["cost"].prepare()) == 4
