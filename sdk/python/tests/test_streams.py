"""Emitting chunks, and following a job from Python and from a browser."""

import asyncio
import json
import os
import signal
import sys
import threading
from contextlib import suppress
from datetime import date
from pathlib import Path
from types import SimpleNamespace
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from support import WAIT, blocks, eventually, extend_tasks, finish, free_port, listens, shown, started, unknown_field

from millpond import Millpond, MillpondError, current_job
from millpond._streams.buffer import ChunkBuffer
from millpond._worker.reporter import Reporter
from millpond.testing import TestJob

TASKS = """
    @app.task
    def tell(name):
        job = current_job()
        job.emit("title")
        job.step("body", job.emit, "body")
        job.emit("pause")
        job.log("paused")
        wait(name)
        job.emit("end")

    @app.task
    def flood():
        for _ in range(150):
            current_job().emit("x" * 60_000)
        current_job().log("flooded")
"""
STORY = ["title", "body", "pause", "end"]
DJANGO = """
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.wsgi import get_wsgi_application
from django.urls import path
from tasks import shout

settings.configure(ROOT_URLCONF="web", ALLOWED_HOSTS=["*"], MIDDLEWARE=["django.middleware.gzip.GZipMiddleware"])
urlpatterns = [path("answers/<uuid:id>/events", lambda request, id: shout.job(id).events_response(request))]
asgi = get_asgi_application()
wsgi = get_wsgi_application()
"""
DJANGO_WITH_DATABASES = f"""{DJANGO}
from asgiref.sync import sync_to_async
from django.db import connections, transaction
from django.http import HttpResponse

for alias in ("default", "atomic"):
    settings.DATABASES[alias] = dict(ENGINE="django.db.backends.sqlite3", NAME=alias + ".db")
used = []

def query():
    connections["default"].cursor().execute("select 1")
    transaction.atomic("atomic").__enter__()
    used[:] = connections.all()

@transaction.atomic
def sync_view(request, id):
    query()
    return shout.job(id).events_response(request)

async def async_view(request, id):
    await sync_to_async(query)()
    return await shout.job(id).aevents_response(request)

def open_aliases(request):
    return HttpResponse(each.alias for each in used if each.connection and not each.closed_in_transaction)

urlpatterns = [path("sync/<id>", sync_view), path("async/<id>", async_view), path("open", open_aliases)]
"""


def serve(source, site, proxy, spawn):
    Path("web.py").write_text(source)
    Path("tasks.py").write_text(f"import millpond\nshout = millpond.Millpond(url={proxy.url!r}).job_queue('q')")
    port = free_port()
    interface = "wsgi" if site == "wsgi" else "asgi3"
    spawn(sys.executable, "-m", "uvicorn", f"web:{site}", "--port", str(port), "--interface", interface)
    eventually(lambda: listens(port))
    return f"http://127.0.0.1:{port}"


def send(app, task, *args):
    return app.job_queue("default").send({"task": f"tasks.{task}", "args": args})


def test_a_viewer_reads_one_story_through_a_crashed_process_and_a_killed_server(tasks, server, worker):
    extend_tasks(TASKS)
    handle = send(tasks.app, "tell", "a")
    bystander = send(tasks.app, "tell", "b")
    events = handle.events()
    seen = [next(events), next(events)]
    assert (seen[0].state, seen[1].ahead) == ("created", 0)
    worker("--processes", "1", "--concurrency", "2")
    while shown(seen) != STORY[:3]:
        seen.append(next(events))
    started("b")
    os.kill(started("a"), signal.SIGKILL)
    server.kill()
    restart = threading.Thread(target=server.start)
    restart.start()
    finish("a")
    finish("b")
    seen += events
    restart.join()
    assert (shown(seen), shown(bystander.events()), seen[-1].state) == (STORY, STORY, "completed")
    for count, event in enumerate(seen, 1):
        assert shown([*seen[:count], *handle.events(after=event.id)]) == STORY


def test_lost_refused_and_excess_chunks_do_not_harm_a_job(app, proxy, load_tasks, worker):
    load_tasks(url=proxy.url)
    extend_tasks(TASKS)
    finish("a")
    process = worker()

    def outcome(*call):
        handle = send(app, *call)
        handle.result(WAIT)
        events = list(handle.events())
        return shown(events), [event.reason for event in events if event.type == "gap"], handle.get().logs

    lost = proxy.lose_once(":report")
    assert outcome("tell", "a") == (STORY, [], ["paused"]) and lost
    _, gaps, logs = outcome("flood")
    assert (gaps, "flooded" in logs, process.output().count("is full")) == (["limit"], True, 1)
    proxy.before = lambda _, body: b'"data":"title"' in body and (413, b"<html>")
    chunks, gaps, logs = outcome("tell", "a")
    assert (chunks[-2:], gaps, logs) == (STORY[2:], ["dropped"] * (len(STORY) - len(chunks)), ["paused"]) and gaps
    refusals = [(400, b"<html>")] * 2
    proxy.before = lambda path, _: path.endswith(":report") and refusals and refusals.pop()
    chunks, gaps, logs = outcome("tell", "a")
    assert (chunks[-2:], gaps, logs) == (STORY[2:], ["dropped"] * (len(STORY) - len(chunks)), ["paused"]) and gaps
    refusals += [(507, b'{"code": "storage_full", "effect": "none"}')]
    assert outcome("tell", "a") == (STORY, [], ["paused"])
    proxy.before = lambda _, body: b'"chunks"' in body and unknown_field("chunks")
    assert [outcome("tell", "a") for _ in range(2)] == [([], [], ["paused"])] * 2
    assert process.output().count("emit() needs a newer") == 1


def test_a_full_buffer_counts_what_it_drops():
    buffer = ChunkBuffer()
    for number in range(32_005):
        buffer.add({"data": number, "after": number % 2})
        assert buffer.has_overflowed == (number >= 32_000)
    *pages, gaps = buffer.take()
    assert ([len(page) for page in pages], bool(buffer)) == ([1000] * 32, False)
    assert gaps == [{"after": 0, "dropped": 3}, {"after": 1, "dropped": 2}]


@pytest.mark.parametrize(("stream_full", "cause"), [(True, "the stream of job"), (False, "its buffer is full")])
def test_a_burst_that_overfills_the_buffer_warns_of_the_limit_that_viewers_see(stream_full, cause, caplog):
    async def post(path, body):
        return {"stream_full": stream_full}

    async def main():
        link = SimpleNamespace(spawn=asyncio.ensure_future, persist=lambda request: request(), post=post)
        reporter = Reporter(link, "q", {"id": "burst"})
        for _ in range(300):
            reporter.add("chunk", {"data": "x" * 60_000})
        await reporter.flush()

    asyncio.run(main())
    [warning] = caplog.messages
    assert cause in warning


@pytest.mark.parametrize(
    ("kinds", "seconds", "tries"),
    [(["progress"], 0, 8), (["progress"], 5, 2), (["chunk"], 5, 8), (["progress", "chunk"], 5, 8)],
)
def test_slow_reports_delay_a_settlement_for_fewer_tries_unless_they_have_chunks(kinds, seconds, tries, monkeypatch):
    reports = []
    monkeypatch.setattr("millpond._clock._CLOCK", (lambda: seconds * len(reports),))

    async def post(path, body):
        if path.endswith(":report") and "lost" in json.dumps(body):
            reports.append(body)
            raise MillpondError("connection_lost", "timed out", retryable=True)
        return {}

    async def persist(request):
        while True:
            with suppress(MillpondError):
                return await request()

    async def main():
        reporter = Reporter(SimpleNamespace(spawn=asyncio.ensure_future, persist=persist, post=post), "q", {"id": "a"})
        for kind in kinds:
            reporter.add(kind, {"data": "lost"})
            await reporter.flush()

    asyncio.run(main())
    assert len(reports) == tries


def test_an_emit_outside_steps_warns_once_if_a_step_is_in_flight(caplog):
    with Millpond(data_dir="data", inline=True) as app:

        @app.task(name="branches")
        async def branches():
            job = current_job()
            await job.astep("alone", job.emit, "a")
            job.emit("b")
            for name in ("first", "second"):
                barrier = asyncio.Barrier(2)
                step = asyncio.ensure_future(job.astep(name, meet_twice, barrier))
                await barrier.wait()
                job.emit(name)
                await barrier.wait()
                await step

        async def meet_twice(barrier):
            await barrier.wait()
            await barrier.wait()

        branches.enqueue().result()
    [warning] = [message for message in caplog.messages if "emit()" in message]
    assert "outside a step while step 'first' was in flight" in warning


@pytest.mark.parametrize("mode", ["server", "inline", "unit"])
def test_every_way_to_run_a_task_records_its_chunks(mode, request):
    server = request.getfixturevalue("millpond_server") if mode == "server" else None
    tries = ["body", "draft"]

    def write():
        thread = threading.Thread(target=current_job().emit, args=[tries.pop()])
        thread.start()
        thread.join()
        if tries:
            raise OSError

    failures = [OSError()]

    def succeed_silently():
        if failures:
            current_job().emit("withdrawn")
            raise failures.pop()

    with Millpond(data_dir="data", inline=mode == "inline") as app:

        @app.task(name="child")
        def child():
            current_job().emit("another stream")

        @app.task(name="story", typed=True)
        def story() -> date:
            job = current_job()
            for invalid in (object(), "x" * 65_535):
                with pytest.raises(MillpondError, match="chunk is"):
                    job.emit(invalid)
            job.emit("title")
            job.using(retries=1, retry_delay=0).step("write", write)
            job.emit(None)
            job.call("child", child.prepare())
            job.using(retries=1, retry_delay=0).step("silent", succeed_silently)
            job.emit("end")
            return date.min

        expected = ["title", "body", None, "end"]
        if mode == "unit":
            unit = TestJob(app)
            assert (unit.run(story.prepare()), unit.chunks) == (date.min, expected)
            return
        handle = story.enqueue()
        if server:
            server.drain()
        events = list(handle.events())
        assert events[-1].output == date.min
        for count, event in enumerate(events, 1):
            assert shown([*events[:count], *handle.events(after=event.id)]) == expected


def test_viewers_share_polls_and_each_gets_its_own_ending(app, proxy):
    queue = app.job_queue("q")
    ids = [queue.send(number).id for number in range(4)]
    jobs = queue.fetch(4)
    polls = []
    proxy.before = lambda _, body: polls.append(json.loads(body)["jobs"])
    remote = Millpond(url=proxy.url).job_queue("q")

    async def ending(events):
        try:
            last = [event async for event in events][-1]
        except MillpondError as error:
            return error.code
        return last.state, last.output, last.state == "failed" and last.error["name"]

    async def main():
        viewers = [remote.job(id).aevents() for id in ids * 50]
        await asyncio.gather(*map(anext, viewers))
        assert [len(poll) for poll in polls] == [200]
        endings = asyncio.gather(*map(ending, [*viewers, remote.job(ids[0]).aevents(after="?" * 1000)]))
        await queue.acomplete(jobs[0], 7)
        await queue.afail(jobs[1], KeyError(), terminal=True)
        await queue.job(ids[2]).acancel()
        await queue.adelete_jobs(ids[3])
        return await endings

    expected = [("completed", 7, False), ("failed", None, "KeyError"), ("cancelled", None, False), "job_not_found"]
    assert asyncio.run(asyncio.wait_for(main(), WAIT)) == [*expected * 50, "invalid_field"]


def test_a_busy_job_is_polled_apart_and_polls_end_with_their_viewers(app, proxy, monkeypatch):
    monkeypatch.setattr("millpond._streams.viewer._BUSY_FOR", WAIT)
    queue = app.job_queue("q")
    idle_id = queue.send(0, delay=3600).id
    queue.send(1)
    [job] = queue.fetch(1)
    polls = []
    proxy.before = lambda _, body: polls.append({each["id"] for each in json.loads(body)["jobs"]})
    remote = Millpond(url=proxy.url).job_queue("q")

    async def main():
        idle = remote.job(idle_id).aevents()
        busy = remote.job(job.id).aevents()
        await asyncio.gather(anext(idle), anext(busy))
        waiting = asyncio.ensure_future(anext(idle))
        for number in range(5):
            queue.report(job, progress=number)
            assert (await anext(busy)).progress == number
        waiting.cancel()
        await asyncio.wait(asyncio.all_tasks() - {asyncio.current_task()}, timeout=WAIT)
        assert len(asyncio.all_tasks()) == 1

    asyncio.run(main())
    assert polls.count({idle_id, job.id}) <= 2


@pytest.mark.parametrize("site", ["api", "asgi", "wsgi"])
def test_a_browser_gets_server_sent_events(site, app, proxy, spawn):
    [fastapi] = [block for block in blocks("docs/guides/follow-a-job.md") if block.startswith("# web.py\n")]
    url = serve(fastapi if site == "api" else DJANGO, site, proxy, spawn)
    queue = app.job_queue("q")
    queue.send(1)
    [job] = queue.fetch(1)

    def get(after="", id=job.id):
        headers = {"Last-Event-ID": after, "Accept-Encoding": "gzip"}
        try:
            return urlopen(Request(f"{url}/answers/{id}/events", headers=headers), timeout=WAIT)
        except HTTPError as refusal:
            return refusal

    def next_event(response):
        id = next(line for line in response if line.startswith(b"id: "))
        event = json.loads(response.readline().removeprefix(b"data: "))
        assert id.decode() == f"id: {event['id']}\n"
        return event

    proxy.before = lambda *_: (502, b"<html>")
    with get() as response:
        assert (response.status, response.headers.get_content_type()) == (200, "text/event-stream")
        proxy.before = lambda *_: None
        assert next_event(response)["state"] == "active"
        queue.report(job, progress="a\n\nb")
        progress = next_event(response)
        assert progress["progress"] == "a\n\nb"
    with get(progress["id"]) as response:
        queue.fail(job, KeyError("secret"), terminal=True)
        rest = response.read().decode()
    result = json.loads(rest.rpartition("data: ")[2])
    assert (result["type"], result["state"], "secret" in rest, "progress" in rest) == ("result", "failed", False, False)
    with get(id=queue.send(2, delay=3600).id) as response:
        assert "startAt" in next_event(response)
    responses = [get(result["id"]), get("not an id"), get("?"), get(id="00000000-0000-4000-8000-000000000001")]
    assert [response.status for response in responses] == [204, 400, 400, 404]
    # The guide's routes have the framework check the ID.
    assert get(id="nope").status == (422 if site == "api" else 404)


@pytest.mark.parametrize("site", ["asgi", "wsgi"])
def test_a_django_viewer_holds_a_database_connection_only_in_an_atomic_block(site, app, proxy, spawn):
    url = serve(DJANGO_WITH_DATABASES, site, proxy, spawn)
    id = app.job_queue("q").send(1).id
    for view in ("sync", "async"):
        with urlopen(f"{url}/{view}/{id}", timeout=WAIT) as response:
            assert response.readline().startswith(b"retry")
            with urlopen(f"{url}/open", timeout=WAIT) as aliases:
                assert aliases.read() == b"atomic"
