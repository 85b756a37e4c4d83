import json

import pytest

from millpond import Millpond, MillpondError
from millpond._declarations import Declarations
from millpond._operation import run


def start(app):
    """Declares what a starting worker does, and returns the warnings."""
    declared = json.loads(json.dumps(app._registry.plan([])["declarations"]))
    return run(Declarations(app._client.connection, declared).apply(None))


def release(**queue_options):
    app = Millpond()
    app.task(name="charge", retry_limit=0, priority=2, dedup_key="k", dead_letter="dead")(lambda: None)
    app.task(name="collect", retry_delay=6 * 3600)(lambda: None)
    if queue_options:
        app.declare_queue("default", **queue_options)
    return app


def spec(app, queue="default"):
    return app.job_queue(queue).get().raw["spec"]


def create_plainly(app, queue):
    run(app._client.connection.request("POST", "/jobQueues", {}, query={"queue_id": queue}))


@pytest.mark.parametrize("first", ["worker", "sender", "operator"])
def test_a_job_that_is_sent_by_name_has_its_tasks_options(local, first):
    if first == "worker":
        start(release(fair=True))
    elif first == "operator":
        create_plainly(local, "default")
    queue = local.job_queue("default")
    queue.send({"task": "collect"})
    queue.send({"task": "charge"})
    queue.send({"task": "charge"}, retry_limit=7)
    start(release(fair=True))
    charge, own, collect = queue.fetch(3)
    assert (charge.retry_limit, charge.raw["dead_letter"], own.retry_limit, collect.retry_limit) == (0, "dead", 7, 3)
    assert (collect.raw["retry_delay_max"], collect.raw["heartbeat"], spec(local)["fair"]) == ("21600s", "30s", True)


def test_an_operators_change_stays_and_a_removed_option_goes(local):
    start(release(concurrency_max=1, annotations={"team": "billing"}))
    assert local.job_queue("default").ensure(concurrency_max=5).raw["spec"]["annotations"] == {"team": "billing"}
    [warning] = start(release(concurrency_max=1))
    assert "concurrency_max" in warning and spec(local)["concurrency_max"] == 5
    [warning] = start(release(concurrency_max=2))
    assert "concurrency_max was 5, and is now 2" in warning and spec(local)["concurrency_max"] == 2
    start(release())
    assert "concurrency_max" not in spec(local)


def test_a_worker_leaves_the_queues_of_stubs_and_the_defaults_of_handlers(local):
    local.queue_task("remote", concurrency_max=3)(lambda: None)
    start(local)
    create_plainly(local, "raw")
    before = spec(local, "raw")
    app = release()
    app.declare_queue("remote")
    app.queue_task("remote", input=None, concurrency_max=9).enqueue()
    app.handler("raw")(print)
    start(app)
    assert (spec(app, "remote")["concurrency_max"], spec(app, "raw")) == (3, before)


def test_the_default_cap_does_not_shorten_the_retry_delay_of_an_ensured_queue(local):
    assert local.job_queue("q").ensure(retry_delay=6 * 3600).raw["spec"]["retry_delay_max"] == "21600s"


def test_a_task_whose_name_is_too_long_to_declare_does_not_stop_the_worker(local):
    local.task(name="é" * 1000)(lambda: None)
    assert start(local) == []


def test_a_bad_option_names_its_queue(local):
    error = pytest.raises(MillpondError, start, release(concurrency_max=-1))
    assert error.match("job queue default") and error.value.field == "concurrency_max"


def test_a_missing_route_falls_back_for_that_call_only(proxy):
    with Millpond(url=proxy.url) as app:
        app.queue_task("q", concurrency_max=2, priority=1, dead_letter="dead")(lambda: None)
        proxy.before = lambda path, _: (404, b"") if path.endswith(":declare") else None
        start(app)
        assert (spec(app, "q")["concurrency_max"], spec(app, "dead")["retry_limit"]) == (2, 3)
        proxy.before = lambda *_: None
        start(app)
        assert app.job_queue("q").send().get().priority == 1


@pytest.mark.parametrize(("creator", "limit"), [("older SDK", 0), ("older SDK", 2), ("older SDK", 3), ("sender", 2)])
def test_djangos_default_leaves_an_earlier_retry_limit_to_queued_and_later_jobs(local, creator, limit):
    queue = local.job_queue("default")
    if creator == "sender":
        run(local._client.create_queues(["default"]))
    queue.ensure(retry_limit=limit)
    app = Millpond()
    app.task(name="plain")(lambda: None)
    app._client.queue_defaults["retry_limit"] = 0
    for _ in range(3):
        queue.send({"task": "plain"})
        start(app)
    assert [job.retry_limit for job in queue.fetch(3)] == [limit] * 3
    run(app._client.connection.request("PATCH", "/jobQueues/default", {"reset": ["retry_limit"]}))
    assert queue.send({"task": "plain"}).get().retry_limit == 0
