import asyncio
from datetime import timedelta
from uuid import UUID

import pytest

from millpond import Millpond, MillpondError


def test_a_fair_queue_serves_and_lists_its_groups(app):
    queue = app.declare_queue("q", fair=True, tier_weights={"paid": 2})
    app.enqueue_all([queue.prepare("a", group={"id": "a", "tier": "paid"})] * 5 + [queue.prepare("b", group="b")] * 2)
    assert [job.data for job in queue.find_jobs(group_id="b")] == ["b", "b"]
    assert [queue.fetch()[0].data for _ in range(4)] == ["a", "a", "b", "a"]
    assert [(each.id, each.queued_count, each.active_count) for each in queue.groups()] == [("a", 2, 3), ("b", 1, 1)]
    assert queue.ensure(tier_weights={"paid": 3}).raw["spec"]["tier_weights"] == {"paid": 3}
    assert "tier_weights" not in queue.ensure(tier_weights=None).raw["spec"]

    pytest.raises(MillpondError, queue.ensure, fair=False, tier_weights=None).match("fair is False, expected True")
    for _ in range(2):
        app.job_queue("plain").ensure(fair=False)
    pytest.raises(MillpondError, app.declare_queue("plain", fair=True).ensure).match("queue plain cannot change")


def test_jobs_are_found_by_flow_and_batch(app):
    queue, flow = app.job_queue("q"), app.flow()
    step = flow.add("step", queue.prepare("step"))
    flow.enqueue()
    batch = app.send_batch([queue.prepare("member")], final=queue.prepare())
    assert [job.data for job in queue.find_jobs(flow_id=step.get().flow_id)] == ["step"]
    assert [(job.data, job.batch_id) for job in queue.find_jobs(batch_id=UUID(batch.id))] == [("member", batch.id)]


def test_the_last_debounced_send_wins_even_if_a_response_is_lost(proxy):
    app = Millpond(url=proxy.url)
    queue = app.job_queue("q")
    options = {"singleton_key": "k", "debounce_delay": 1000, "debounce_delay_max": timedelta(hours=1)}
    lost = proxy.lose_once(":send", b"debounced")
    [handle] = set(app.enqueue_all(queue.prepare(version, **options) for version in range(10)))
    assert lost and handle.get().data == 9
    last = asyncio.run(queue.asend(10, **options))
    assert (last, last.created, last.reason) == (handle, False, "debounced")
    assert [job.data for job in queue.find_jobs(singleton_key="k")] == [10]


def test_a_debounced_task_never_replaces_another(millpond_server):
    def debounce_late(jobs):
        if jobs[0].data["args"] == ["late"]:
            jobs[0].options["debounce_delay"] = 1000
        yield

    app = Millpond(data_dir="unused")
    app.use(send=debounce_late)
    first, second = (app.task(name=name, debounce_delay=1000)(lambda value: value) for name in ("a", "a:b"))
    second.using(singleton_key="b:k", debounce_delay=None).enqueue("plain")
    for task, key, value in ((first, "b:k", "early"), (second, "b:k", "same key"), (second, "k", "same text")):
        assert task.using(singleton_key=key).enqueue(value).created
    late = first.using(singleton_key="b:k", debounce_delay=None).enqueue("late")
    assert late.get().raw["singleton_key"] == "a:b:k"
    pytest.raises(MillpondError, first.enqueue, 1).match("singleton_key is None")
    millpond_server.run_deferred()
    assert sorted(job.output for job in millpond_server.drain()) == ["late", "plain", "same key", "same text"]
