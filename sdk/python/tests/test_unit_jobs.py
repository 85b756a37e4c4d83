import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

from millpond import Millpond, MillpondError, SignalTimeoutError, SnoozeError, current_job
from millpond.testing import TestJob


@pytest.fixture
def app(proxy):
    with Millpond(url=proxy.url) as app:
        yield app


def test_every_send_is_recorded_and_reaches_no_server(app, proxy):
    mail = app.queue_task("mail", input=int, priority=3)

    @app.task
    def fan_out():
        mail.using(delay=5, connection=object()).enqueue(0)
        with ThreadPoolExecutor() as pool:
            pool.submit(app.job_queue("raw").send, 1).result()
        flow = app.flow()
        flow.add("only", mail.prepare(2))
        flow.enqueue()
        app.send_batch([mail.prepare(3)], final=mail.prepare(4))
        current_job().batch.add([mail.prepare(5)])
        app.publish("event", 6)
        app.topic("news").send(7)
        pytest.raises(MillpondError, app.job_queues).match("has no server")
        current_job().complete(connection=object(), output="done")

    job = TestJob(app, in_batch=True)
    assert job.run(fan_out.prepare()) == "done"
    assert [each.data for each in job.sent] == list(range(8))
    assert [each.queue for each in job.sent] == ["mail", "raw", *["mail"] * 4, "event", "news"]
    assert job.sent[0].options.items() >= {"priority": 3, "delay": 5}.items()
    assert proxy.paths == []
    assert app.job_queues() == []


def test_no_middleware_runs(app):
    def refuse(_):
        raise PermissionError
        yield

    @app.queue_task
    def again(count):
        again.enqueue(count + 1)
        app.send_batch([], final=again.prepare(count + 2))

    app.use(send=refuse, attempt=refuse)
    job = TestJob(app)
    job.run(again.prepare(0))
    assert [each.data for each in job.sent] == [1, 2]
    pytest.raises(PermissionError, again.enqueue, 0)


def test_steps_are_stubbed_and_waits_end_at_once(app):
    @app.queue_task
    async def order(cents):
        job = current_job()
        seen = [await job.astep(name, asyncio.sleep, 0, cents) for name in ("value", "function", "real")]
        await job.asleep_for("pause", 3600)
        seen.append(await job.areceive_signal("go"))
        winner = await job.race({"go": job.areceive_signal("go"), "late": job.asleep_for("late", 60)})
        return [*seen, winner.key]

    job = TestJob(app, steps={"value": None, "function": lambda _, cents: 2 * cents}, signals={"go": "yes"})
    assert job.run(order.prepare(5)) == asyncio.run(job.arun(order.prepare(5))) == [None, 10, 5, "yes", "late"]
    pytest.raises(SignalTimeoutError, TestJob(app).run, order.prepare(5))


def test_a_handler_raises_its_snooze(app):
    @app.handler("raw")
    def handle(job):
        raise SnoozeError(job.data * job.retry_count)

    assert (
        pytest.raises(SnoozeError, TestJob(app, retry_count=2).run, app.job_queue("raw").prepare(30)).value.delay == 60
    )
