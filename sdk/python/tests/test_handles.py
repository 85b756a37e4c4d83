import json
from uuid import uuid4

import psycopg
import pytest

from millpond import JobCancelledError, Millpond, MillpondError

YEAR = 365 * 86400
CONFLICTS = {
    "debounced": {"singleton_key": "k", "debounce_delay": 0},
    "duplicate_key": {"dedup_key": "k"},
    "policy": {"singleton_key": "k"},
    "throttled": {"throttle": 90 * YEAR},
}


@pytest.fixture
def shared(database):
    with Millpond(database=database) as app:
        app.declare_queue("policy", policy="short")
        yield app


def test_every_call_follows_the_job_that_took_its_place(shared, database):
    for reason, options in CONFLICTS.items():
        queue = shared.job_queue(reason)
        kept = queue.send(1, **options)
        with psycopg.connect(database) as connection:
            copy = queue.job(queue.send(2, connection=connection, **options).id)
        assert [job.output["reason"] for job in queue.find_jobs(states=["cancelled"])] == [reason]
        assert copy.get().id == kept.id
        assert "cancelled" not in copy.why()
        copy.send_signal("go")
        assert [step.name for step in (*copy.steps(), *kept.steps())] == ["go", "go"]
        queue.fail(queue.fetch(), terminal=True)
        assert copy.retry() and copy.cancel() and not copy.cancel()
        queue.resume_jobs(kept)
        queue.complete(queue.fetch(), "done")
        assert copy.result(0) == "done"
        queue.delete_jobs(kept)
        pytest.raises(JobCancelledError, copy.result, 0).match(reason)


def test_the_other_jobs_of_a_refused_flow_follow_nothing(shared, database):
    for reason in ("duplicate_key", "policy", "throttled"):
        queue = shared.job_queue(reason)
        kept = queue.send(**CONFLICTS[reason])
        flow = shared.flow()
        flow.add("refused", queue.prepare(**CONFLICTS[reason]))
        others = [flow.add("same", queue.prepare()), flow.add("other", shared.job_queue("other").prepare())]
        with psycopg.connect(database) as connection:
            flow.enqueue(connection=connection)
        for other in others:
            assert not other.cancel()
            pytest.raises(JobCancelledError, other.result, 0)
        assert kept.get().state == "created"


def test_a_chain_is_followed_and_an_ordinary_call_is_one_request(proxy):
    with Millpond(url=proxy.url) as app:
        first, second, last = (app.job_queue("q").send(number) for number in range(3))
        proxy.paths.clear()
        assert first.get() and first.why() and first.send_signal("go") and first.cancel()
        assert len(proxy.paths) == 4
        responses = {}
        for job, existing in ((first, second), (second, last)):
            merged = {"state": "cancelled", "output": {"reason": "superseded", "existing_id": existing.id}}
            responses[job.id] = 200, json.dumps(job.get().raw | merged).encode()
        proxy.before = lambda path, _: responses.get(path.rpartition("/")[2])
        assert first.get().data == 2


def test_a_job_is_found_by_its_id(app):
    id = uuid4()
    assert app.find_job(id) is None
    sent = app.job_queue("a").send(id=id)
    assert app.find_job(id) == sent
    app.job_queue("b").send(id=id)
    pytest.raises(MillpondError, app.find_job, id).match("in the queues a, b")


@pytest.mark.parametrize("is_same_client", [True, False])
def test_a_dedup_key_that_two_tasks_share_is_reported(local, logged, is_same_client):
    mail = local.task(name="mail", dedup_key="user-7")(lambda: None)
    bill = (local if is_same_client else Millpond()).task(name="bill", dedup_key="user-7")(lambda: None)
    first = mail.enqueue()
    assert (mail.enqueue(), logged()) == (first, [])
    assert bill.enqueue() == bill.enqueue() == first
    assert ["'bill' and 'mail' share a dedup_key" in line for line in logged()] == [True]


def test_a_singleton_key_that_two_tasks_share_is_reported(local, logged):
    mail, bill = (local.task(name=name, singleton_key="k", throttle=YEAR)(lambda: None) for name in ("mail", "bill"))
    assert mail.enqueue() == bill.enqueue()
    assert ["'bill' and 'mail' share a singleton_key" in line for line in logged()] == [True]


def test_a_singleton_key_without_an_effect_is_reported_for_one_request(proxy, logged):
    with Millpond(url=proxy.url) as app:
        app.job_queue("strict").ensure(policy="exclusive")
        task = app.task(name="sync", singleton_key="k")(lambda: None)
        for options in ({"queue": "strict"}, {"throttle": 60}, {"debounce_delay": 60}):
            task.using(**options).enqueue()
        # A plain job's key also serves to find or update it.
        app.job_queue("default").send(singleton_key="k")
        assert logged() == []
        for each in (task, task, app.queue_task("bare", input=None, singleton_key="k")):
            assert each.enqueue().created
    shared, bare = logged()
    assert "queue default" in shared and "queue bare" in bare and "dedup_key" in shared
    assert sum(path.endswith("/jobQueues/default") for path in proxy.paths) == 1
