"""Each job that is offered to a batch is a member once, or is reported and counted as skipped."""

import itertools
import json
from collections import Counter
from uuid import uuid4

import psycopg
import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st
from support import unknown_field

from millpond import Millpond, MillpondError, current_job

# Where a member adds which payloads, and how often it then fails.
ACTIONS = st.tuples(
    st.sampled_from(["outside", "step a", "step b", "step with retries"]),
    st.lists(st.sampled_from([None, "é\n", {"b": 1.0, "a": []}]), max_size=3),
    st.sampled_from([0, 0, 1, 2]),
)


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr("millpond._batch_send.JOBS_PER_REQUEST", 2)


def cut_off(jobs):
    yield from jobs
    raise OSError("the download was cut off")


@settings(max_examples=25, deadline=None, database=None, suppress_health_check=list(HealthCheck))
@given(st.lists(ACTIONS, max_size=4), st.lists(st.sampled_from(["keep", "stamp", "erase"]), min_size=1, max_size=3))
@example([("step a", [1], 0), ("step b", [1], 1)], ["keep"])
@example([("outside", [None, {"b": 1.0, "a": "é\n"}], 2)], ["stamp", "keep", "erase"])
def test_each_offered_job_is_sent_once_under_retries_steps_and_middleware(millpond_server, drain, actions, changes):
    app = Millpond()
    rows = app.job_queue("rows")
    next_change = itertools.cycle(changes)
    failures = Counter()

    def change(jobs):
        if jobs[0].queue == "rows" and (kind := next(next_change)) != "keep":
            for job in jobs:
                job.data = str(uuid4()) if kind == "stamp" else None
        yield

    def add(number, payloads, failure_count):
        # The priority identifies a job without being part of its identity.
        current_job().batch.add(rows.prepare(data, priority=10 * number + at) for at, data in enumerate(payloads))
        failures[number] += 1
        if failures[number] <= failure_count:
            raise OSError
        return current_job().batch.skipped_count

    @app.task(name="member", retry_limit=20, retry_delay=0, retry_backoff=False)
    def member():
        for number, (place, *arguments) in enumerate(actions):
            job = current_job().using(retries=5, retry_delay=0) if "retries" in place else current_job()
            skipped = add(number, *arguments) if place == "outside" else job.step(place, add, number, *arguments)
            assert skipped == 0

    app.use(send=change)
    batch = app.send_batch([member.prepare()], final=app.job_queue("final").prepare())
    drain()
    adder, *added = batch.members()
    assert adder.state == "completed"
    offered = [10 * number + at for number, (_, payloads, _) in enumerate(actions) for at in range(len(payloads))]
    assert sorted(job.priority for job in added) == offered


def test_a_failed_upload_with_ids_can_be_repeated(app):
    queue = app.job_queue("q")
    jobs = [queue.prepare(number, id=uuid4()) for number in range(5)]
    pytest.raises(OSError, app.send_batch, cut_off(jobs), final=queue.prepare())
    batch = app.send_batch(jobs, final=queue.prepare())
    assert (batch.skipped_count, sorted(job.data for job in queue.fetch(10))) == (0, [0, 1, 2, 3, 4])


def test_a_repeat_with_an_id_is_not_skipped_when_middleware_stamps_it(app):
    def stamp(jobs):
        jobs[0].data = str(uuid4())
        yield

    app.use(send=stamp)
    queue = app.job_queue("q")
    jobs = [queue.prepare(1, id=uuid4())]
    final = queue.prepare(id=uuid4())
    app.create_batch(final=final).add(jobs)
    batch = app.send_batch(jobs, final=final)
    assert (batch.skipped_count, batch.status().counts.total) == (0, 1)


def test_refused_jobs_are_reported_and_counted(app, logged):
    queue = app.job_queue("q")
    taken = queue.send(dedup_key="k")
    jobs = [queue.prepare(), queue.prepare(), queue.prepare(dedup_key="k"), queue.prepare(id=taken.id)]
    growing = app.create_batch(final=queue.prepare())
    by_key = {"index": 2, "queue": "q", "reason": "duplicate_key", "existing_id": taken.id}
    assert (growing.add(jobs[:3]), growing.skipped, logged()) == (None, [by_key], [])
    growing.add(jobs[3:])
    assert (growing.skipped_count, len(logged())) == (2, 1)
    pytest.raises(OSError, growing.add, cut_off([jobs[2]] * 3))
    assert growing.skipped_count == len(growing.skipped) == growing.status().counts.skipped == 4
    batch = app.send_batch(jobs, final=queue.prepare())
    assert batch.skipped == [by_key, by_key | {"index": 3, "reason": "duplicate_id"}]
    assert batch.skipped_count == batch.status().counts.skipped == batch.status().counts.total == len(logged()) == 2


@pytest.mark.parametrize("is_older", [False, True])
def test_a_resumed_batch_with_middleware_sends_nothing_twice(proxy, is_older):
    def change(jobs):
        for job in jobs:
            job.data = "same" if is_older else str(uuid4())
        yield

    def refuse_digests(_, body):
        if is_older and any("digest" in job for job in json.loads(body or "{}").get("jobs", [])):
            return unknown_field("jobs[0].digest")

    proxy.before = refuse_digests
    with Millpond(url=proxy.url) as app:
        app.use(send=change)
        jobs = [app.job_queue("q").prepare(number) for number in (1, 2, 2)]
        final = app.job_queue("q").prepare(id=uuid4())
        pytest.raises(OSError, app.send_batch, cut_off(jobs), final=final)
        assert app.send_batch(jobs, final=final).status().counts.total == 3


def test_a_batch_commits_or_rolls_back_with_its_transaction(database):
    with Millpond(database=database) as app, psycopg.connect(database) as connection:
        jobs = [app.job_queue("q").prepare(1, dedup_key=key) for key in (None, None, None, "k", "k")]
        final = app.job_queue("final").prepare()
        app.send_batch(jobs, final=final, connection=connection)
        connection.rollback()
        whole = app.send_batch(jobs, final=final, name="whole", connection=connection)
        grown = app.create_batch(final=final, name="grown", connection=connection)
        grown.add(jobs[:3], connection=connection)
        grown.seal(connection=connection)
        assert list(app.job_batches()) == []
        connection.commit()
        stored = {each.name: (each.state, each.counts.total, each.counts.skipped) for each in app.job_batches()}
        assert stored == {"whole": ("running", 4, 1), "grown": ("running", 3, 0)}
        pytest.raises(OSError, app.send_batch, cut_off(jobs), final=final, connection=connection)
        connection.commit()
        assert len(list(app.job_batches())) == 2
        assert pytest.raises(MillpondError, whole.add, jobs, connection=connection).value.code == "invalid_state"


def test_a_final_id_names_one_batch_until_its_job_is_deleted(database):
    with Millpond(database=database) as app, psycopg.connect(database) as connection:
        rows = app.job_queue("rows")
        final_id = uuid4()
        final = rows.prepare(0, id=final_id)
        for stored in (5, 9):
            jobs = [*(rows.prepare({"row": row, "at": "é"}) for row in (1, 1, 2)), rows.prepare({"row": 3}, id=uuid4())]
            batches = []
            for connections in ([connection, connection], [None, connection]):
                batches += [app.send_batch(jobs, final=final, connection=each) for each in connections]
                connection.commit()
            assert len({batch.id for batch in batches}) == 1
            counts = batches[0].status().counts
            assert (counts.total, counts.skipped, len(list(rows.find_jobs()))) == (4, 0, stored)
            rows.delete_jobs([str(final_id)])


@pytest.mark.parametrize("inline", [False, True])
def test_the_id_of_a_deleted_final_job_skips_no_member(database, inline):
    app = Millpond(inline=True) if inline else Millpond(database=database)
    task = app.task(name="row", queue="rows")(lambda: None)
    final_id = str(uuid4())
    with app:
        for _ in range(2):
            with psycopg.connect(database) as connection:
                batch = app.send_batch([task.prepare()], final=task.using(id=final_id).prepare(), connection=connection)
            assert batch.status().counts.total == 1
            app.job_queue("rows").delete_jobs([final_id])
