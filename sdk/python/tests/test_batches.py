import asyncio
import json
import runpy
from datetime import date
from uuid import uuid4

import pytest
from support import WAIT, extend_tasks

from millpond import JobCancelledError, Millpond, MillpondError, ResultTimeoutError, current_job

FAN_OUT = """
@app.task(retry_delay=0, retry_backoff=False)
def split():
    current_job().batch.add([add.prepare(a=1, b=2)] * 2)
    current_job().batch.add([add.prepare(b=2, a=1)])
    assert current_job().retry_count and current_job().batch.counts is None
    return 0

@app.task(retry_delay=0, retry_backoff=False)
async def asplit():
    await asyncio.gather(*(current_job().batch.aadd([add.prepare(a=1, b=2)]) for _ in range(2)))
    assert current_job().retry_count
    return 0

@app.task
async def summarize():
    batch = current_job().batch
    return [batch.counts.completed, sum([job.output async for job in batch.amembers()])]
"""


@pytest.fixture
def app(proxy):
    with Millpond(url=proxy.url, request_timeout=WAIT) as app:
        yield app


@pytest.fixture
def queue(app):
    return app.job_queue("q")


@pytest.fixture
def small_pages(monkeypatch):
    monkeypatch.setattr("millpond._batch_send.JOBS_PER_REQUEST", 2)
    monkeypatch.setattr("millpond._listing.PAGE_SIZE_MAX", 2)


def test_members_are_sent_while_the_iterable_is_read(app, queue, proxy):
    def members():
        yield from map(queue.prepare, range(1001))
        assert [(each.state, each.counts.total) for each in app.job_batches()] == [("open", 1000)]

    lost = proxy.lose_once(":add")
    batch = app.send_batch(members(), final=app.job_queue("end").prepare(dead_letter="dead"), name="import")
    status = batch.status()
    assert lost and (status.name, status.state, status.final_job.blocked) == ("import", "running", True)
    assert [job.data for job in batch.members()] == list(range(1001))
    pytest.raises(ResultTimeoutError, batch.result, 0).match("waits for its batch")
    assert pytest.raises(MillpondError, batch.add, [queue.prepare()]).value.code == "invalid_state"


def test_requests_are_split_by_size_and_a_lost_creation_is_repeated(app, queue, proxy, monkeypatch):
    sizes = []

    def limit(path, body):
        if "jobBatches" in path and body:
            sizes.append(len(json.loads(body)["jobs"]))
            return sizes[-1] > 2 and (413, b"")

    monkeypatch.setattr("millpond._batch_send.REQUEST_BYTES_MAX", 3500)
    queue.ensure()
    proxy.before = limit
    proxy.lose_once("/jobBatches")
    app.send_batch([queue.prepare("x" * 1000)] * 6, final=queue.prepare())
    assert sizes == [3, 1, 1, 2, 3, 1, 2]
    assert [(each.state, each.counts.total) for each in app.job_batches()] == [("running", 6)]


def test_an_error_cancels_the_batch(app, queue, small_pages):
    job = queue.prepare()

    async def interrupted():
        for _ in range(3):
            yield job
        raise KeyError

    pytest.raises(KeyError, asyncio.run, app.asend_batch(interrupted(), final=job))
    invalid = [job, job, job, queue.prepare(retry_limit=-1)]
    assert pytest.raises(MillpondError, app.send_batch, invalid, final=job).value.field == "jobs[3].retry_limit"
    pytest.raises(MillpondError, app.send_batch, [job, job, job, 7], final=job).match("job is 7")

    pytest.raises(MillpondError, app.send_batch, interrupted(), final=job).match("the async form")
    pytest.raises(MillpondError, app.send_batch, job, final=job).match("members is")
    pytest.raises(MillpondError, app.send_batch, [job], final=None).match("final is None")
    pytest.raises(MillpondError, app.send_batch, [job], final=job, connection=object()).match("connection is a")
    debounced = queue.prepare(singleton_key="k", debounce_delay=1)
    pytest.raises(MillpondError, app.send_batch, [debounced], final=job).match("debounce_delay")
    assert [each.state for each in app.job_batches()] == ["cancelled"] * 3


def test_a_final_job_with_an_id_makes_the_call_resumable(app, queue, proxy, small_pages):
    final = queue.prepare(id=uuid4())

    def send(divisors):
        return app.send_batch((queue.prepare(6 // each) for each in divisors), final=final)

    pytest.raises(ZeroDivisionError, send, [1, 2, 1, 0])
    [status] = app.job_batches()
    assert (status.state, status.counts.total) == ("open", 2)
    lost = proxy.lose_once(":add")
    for _ in range(2):
        batch = send([2, 1, 1, 3, 1])
        assert lost and (batch.id, sorted(job.data for job in batch.members())) == (status.id, [2, 3, 6, 6, 6])


def test_an_open_batch_is_sealed_retried_and_cancelled(app, queue, proxy):
    def start_with_an_empty_page(path, body):
        if path.endswith((":find", ":retry")):
            token = "" if json.loads(body).get("page_token") == "next" else "next"
            page = {"jobs": [] if token else [failed.raw], "affected_count": 2, "next_page_token": token}
            return 200, json.dumps(page).encode()

    batch = app.job_batch(asyncio.run(app.acreate_batch(final=queue.prepare(), on_parent_failure="block")).id)
    for count in (0, 1, 1):
        batch.add([queue.prepare()] * count)
    assert (batch.status().state, batch.status().counts.pending) == ("open", 2)
    batch.seal()
    queue.complete(queue.fetch())
    queue.fail(queue.fetch(), "why", terminal=True)
    [failed] = batch.members(states=["failed"])
    assert (failed.output, queue.fetch(), batch.retry()) == ("why", [], 1)
    batch.cancel()
    pytest.raises(JobCancelledError, asyncio.run, batch.aresult(WAIT))
    assert pytest.raises(MillpondError, app.job_batch(uuid4()).result).value.code == "job_not_found"

    proxy.before = start_with_an_empty_page
    assert (list(batch.members()), batch.retry()) == ([failed], 4)


def fan_out():
    extend_tasks(FAN_OUT)
    names = runpy.run_path("tasks.py", run_name="tasks")
    members = [names["split"].prepare(), names["asplit"].prepare()]
    return names["app"], names["app"].send_batch(members, final=names["summarize"].prepare())


def test_a_retried_member_adds_nothing_twice(tasks, worker):
    _, batch = fan_out()
    assert worker("--drain").wait(WAIT) == 0
    assert batch.result(0) == [7, 15]


def test_the_test_server_runs_a_batch(millpond_server, load_tasks):
    load_tasks(data_dir="unused")
    _app, batch = fan_out()
    millpond_server.drain(raise_errors=False)
    assert batch.result(0) == [7, 15]


def test_inline_members_add_jobs(load_tasks):
    load_tasks(data_dir="unused")
    extend_tasks("app = Millpond(inline=True)\nadd = app.task(add.function)")
    app, batch = fan_out()
    with app:
        assert batch.result(0) == [7, 15]


def test_types_middleware_and_retries_apply_inline(small_pages):
    app = Millpond(inline=True, typed=True)

    def add_tenant(jobs):
        for job in jobs:
            job.data["tenant"] = "acme"
        yield

    @app.task(retry_limit=0)
    def flaky(day: date) -> None:
        assert day.year and current_job().data["tenant"] and current_job().retry_count

    @app.task
    def final() -> date:
        assert current_job().data["tenant"]
        return date(2027, 1, 1 + current_job().batch.counts.completed)

    app.use(send=add_tenant)
    with app:
        assert app.send_batch([], final=final.prepare()).result(0) == date(2027, 1, 1)
        for rule in ("block", "cancel"):
            batch = app.send_batch([flaky.prepare(date.min)] * 3, final=final.prepare(), on_parent_failure=rule)
            assert (batch.retry(), batch.result(0)) == (3, date(2027, 1, 4))
        assert app.task(singleton_key="k", debounce_delay=1000)(lambda: [current_job().batch]).enqueue().result(0) == [
            None
        ]


def test_the_result_is_that_of_a_redriven_final_job(app, queue):
    batch = app.send_batch([], final=queue.prepare(dead_letter="dead"))
    queue.fail(queue.fetch(), "why", terminal=True)
    app.job_queue("dead").redrive()
    queue.complete(queue.fetch(), "done")
    assert batch.result(WAIT) == "done"
