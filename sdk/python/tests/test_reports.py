"""A job's log, progress and chunks have nothing twice, and nothing is lost silently."""

import asyncio
import logging
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from pydantic import BaseModel, Field
from simulation import Simulation
from support import WAIT, extend_tasks, failure, finish, unknown_field
from test_streams import send, shown

from millpond import CallError, InvalidReportError, Millpond, SnoozeError, current_job, current_workflow
from millpond._context import current_run
from millpond._streams.buffer import ChunkBuffer
from millpond._worker.reporter import Reporter
from millpond.testing import TestJob


@pytest.mark.parametrize("inline", [False, True])
def test_a_resume_repeats_no_line_but_a_retry_and_a_snooze_do(inline, request, caplog):
    server = None if inline else request.getfixturevalue("millpond_server")
    caplog.set_level(logging.INFO, "millpond.task")
    endings = [OSError(), SnoozeError(0)]
    with Millpond(inline=inline) as app:

        @app.task(name="mail", retry_delay=0, retry_backoff=False)
        def mail():
            job = current_job()
            for number in range(2):
                job.step("send", job.log, f"sending {number}")
                job.log(f"sent {number}")
                job.receive_signal("next")
            if endings:
                raise endings.pop()

        handle = mail.enqueue()
        for _ in range(2):
            server and server.drain()
            handle.send_signal("next")
        server and server.drain(raise_errors=False)
        inline_lines = [line.rpartition("log: ")[2] for line in caplog.messages if ": log: " in line]
        lines = inline_lines if inline else handle.get().logs
    assert lines == ["sending 0", "sent 0", "sending 1", "sent 1", *["sent 0", "sent 1"] * 2]


@pytest.mark.parametrize("kind", ["task", "workflow"])
def test_each_failed_call_is_logged_once_although_no_step_depends_on_the_last(local, drain, kind):
    current = current_job if kind == "task" else current_workflow
    child = local.task(name="child", retry_limit=0)(lambda: 1 / 0)

    async def call_twice():
        for name in ("first", "second"):
            try:
                await current().acall(name, child.prepare())
            except CallError:
                current().log("failed")

    async def receive(name):
        await current().areceive_signal(name)
        current().log("received")

    @getattr(local, kind)
    async def parent():
        await asyncio.gather(call_twice(), receive("a"), receive("b"))

    handle = parent.enqueue()
    for name in "ab":
        drain()
        handle.send_signal(name)
    drain()
    assert (handle.get().state, handle.get().logs) == ("completed", ["failed", "failed", "received", "received"])


@pytest.mark.parametrize("line", ["done", "é" * 5000], ids=["short", "truncated"])
def test_a_new_line_is_kept_although_a_failed_call_has_logged_its_text_before_a_snooze(local, drain, line):
    child = local.task(name="child", retry_limit=0)(lambda: 1 / 0)
    snoozes = [SnoozeError(0)]

    async def call():
        with suppress(CallError):
            await current_job().acall("child", child.prepare())
        current_job().log(line)
        if snoozes:
            raise snoozes.pop()

    async def receive():
        await current_job().areceive_signal("go")
        current_job().log(line)

    @local.task
    async def parent():
        await asyncio.gather(call(), receive())

    handle = parent.enqueue()
    drain()
    assert len(handle.get().logs) == 2
    handle.send_signal("go")
    drain()
    assert (handle.get().state, len(handle.get().logs)) == ("completed", 3)


def test_progress_does_not_go_back_and_a_branch_reports_its_signal_once():
    async def branch(name):
        await current_job().areceive_signal(name)
        current_job().progress(name)

    async def task():
        current_job().progress("start")
        await asyncio.gather(*map(branch, "abc"))

    simulation = Simulation(task)
    for name in "abc":
        assert [simulation.run(), simulation.run()] == ["suspend"] * 2
        simulation.signal(name)
    simulation.result()
    assert simulation.logs == ["start", "a", "b", "c"]


def test_a_resumed_run_that_fails_during_its_replay_keeps_its_last_lines():
    def task():
        job = current_job()
        job.log("start")
        job.step("first", int)
        if is_broken:
            job.log("no configuration")
            raise OSError
        job.sleep_for("pause", 1)

    is_broken = False
    simulation = Simulation(task)
    simulation.run()
    is_broken = True
    assert (simulation.run(), simulation.logs) == ("fail", ["start", "no configuration"])


@pytest.mark.parametrize("is_between_steps", [False, True])
def test_a_run_after_a_stop_logs_only_what_the_stopped_one_had_not(local, drain, is_between_steps):
    runs = []

    @local.task
    def export():
        job = current_job()
        runs.append(job)
        job.log("start")
        job.step("first", int)
        job.log("half")
        if len(runs) == 1 and is_between_steps:
            current_run().attempt.stop_between_steps()
        elif len(runs) == 1:
            current_run().attempt.cancel("the worker is stopping")
            return job.cancelled
        job.log("whole")
        job.step("second", int)
        job.log("end")

    handle = export.enqueue()
    drain()
    assert (len(runs), handle.get().logs) == (2, ["start", "half", "whole", "end"])


@pytest.mark.parametrize("method", ["emit", "progress"])
@pytest.mark.parametrize("is_in_step", [False, True])
def test_a_value_that_cannot_be_reported_does_not_repeat_the_job(local, drain, method, is_in_step):
    requests = []

    def ask():
        requests.append(1)
        getattr(current_job(), method)(b"bytes")

    @local.task(retry_delay=0, retry_backoff=False)
    def answer():
        current_job().using(retries=2, retry_delay=0).step("ask", ask) if is_in_step else ask()

    handle = answer.enqueue()
    drain()
    assert (failure(handle)["name"], failure(handle)["code"]) == ("millpond.InvalidReportError", "invalid_field")
    assert requests == [1]


def test_a_worker_reports_what_a_forked_process_or_a_listener_cannot_store(tasks, worker):
    extend_tasks("""
        @app.task
        def fork(method):
            child = multiprocessing.get_context("fork").Process(target=getattr(current_job(), method), args=["lost"])
            child.start()
            child.join()

        app.on("completed", lambda event: event.job.log("late"))
    """)
    handles = [send(tasks.app, "fork", method) for method in ("emit", "log", "progress")]
    process = worker("--drain", "--concurrency", "1")
    assert process.wait(WAIT) == 0
    for handle in handles:
        assert f"job {handle.id}: a forked process" in process.output()
        assert f"job {handle.id}: its task had already ended" in process.output()


@pytest.mark.parametrize("mode", ["server", "inline", "unit"])
def test_a_step_can_discard_the_chunks_of_its_failure(mode, request):
    server = request.getfixturevalue("millpond_server") if mode == "server" else None

    async def write(text, ending):
        current_job().emit(text)
        await ending()

    async def fail():
        raise OSError

    async def outlast_cancellation():
        loop = asyncio.get_running_loop()
        loop.call_soon(asyncio.current_task().cancel)
        try:
            await asyncio.Event().wait()
        finally:
            loop.call_soon(current_job().emit, "from a leftover thread")

    with Millpond(inline=mode == "inline") as app:

        @app.task(name="answer")
        async def answer():
            job = current_job()
            discarding = job.using(discard_failed_chunks=True)
            with suppress(OSError):
                await job.astep("build", write, "build log", fail)
            with suppress(OSError):
                await discarding.astep("primary", write, "The tide is", fail)
            await asyncio.wait([asyncio.create_task(discarding.astep("slow", write, "The", outlast_cancellation))])
            await discarding.astep("backup", job.emit, "High tide is at six.")

        expected = ["build log", "High tide is at six."]
        if mode == "unit":
            unit = TestJob(app)
            assert (unit.run(answer.prepare()), unit.chunks) == (None, expected)
            return
        handle = answer.enqueue()
        server and server.drain()
        assert shown(handle.events()) == expected


def test_a_worker_discards_at_once_and_warns_if_the_server_cannot(tasks, proxy, worker):
    extend_tasks("""
        def primary():
            current_job().emit("half")
            raise OSError

        @app.task
        def answer(name):
            try:
                current_job().using(discard_failed_chunks=True).step("primary", primary)
            except OSError:
                current_job().emit("whole")
                wait(name)
    """)
    process = worker(STORE=proxy.url)
    seen = []
    events = send(tasks.app, "answer", "a").events()
    while "whole" not in shown(seen):
        seen.append(next(events))
    assert shown(seen) == ["whole"]
    proxy.before = lambda _, body: b'"discard"' in body and unknown_field("chunks[1].discard")
    finish("b")
    assert shown(send(tasks.app, "answer", "b").events()) == ["half", "whole"]
    assert "discard_failed_chunks has no effect" in process.output()


def test_a_discard_passes_a_full_buffer_and_a_full_stream():
    step = {"name": "primary", "occurrence": 1, "try": 1}
    discard = {"step": step, "discard": True}
    buffer = ChunkBuffer()
    for _ in range(300):
        buffer.add({"step": step, "data": "x" * 60_000})
    buffer.add(discard)
    assert buffer.take()[-1] == [discard]
    sent = []

    async def post(path, body):
        sent.extend(body["chunks"])
        return {"stream_full": True}

    async def main():
        link = SimpleNamespace(spawn=asyncio.ensure_future, persist=lambda request: request(), post=post)
        reporter = Reporter(link, "q", {"id": "a"})
        for chunk in ({"data": 1}, {"data": 2}, discard):
            reporter.add("chunk", chunk)
            await reporter.flush()

    asyncio.run(main())
    assert sent == [{"data": 1}, discard]


@dataclass
class Token:
    text: str
    at: datetime


class Usage(BaseModel):
    token_count: int = Field(alias="tokenCount")
    note: str | None = None


@pytest.mark.parametrize(
    ("options", "usage", "time"),
    [({}, {"token_count": 1, "note": None}, "10:00:00+01:00"), ({"portable": True}, {"tokenCount": 1}, "09:00:00Z")],
)
def test_a_typed_task_reports_its_models(local, drain, options, usage, time):
    @local.task(typed=True, **options)
    def write():
        job = current_job()
        job.emit([Token("a", datetime.fromisoformat("2027-01-01T10:00:00+01:00"))])
        job.emit(Usage(tokenCount=1))
        job.progress(Usage(tokenCount=1))
        for value in (object(), float("nan"), Token("a" * 70_000, datetime.now(UTC))):
            pytest.raises(InvalidReportError, job.emit, value)

    handle = write.enqueue()
    untyped = local.task(name="untyped")(lambda: current_job().emit(Usage(tokenCount=1))).enqueue()
    drain()
    handle.result(0)
    chunks = [event.data for event in handle.events() if event.type == "chunk"]
    assert chunks == [[{"text": "a", "at": f"2027-01-01T{time}"}], usage]
    assert (handle.get().progress, failure(untyped)["name"]) == (usage, "millpond.InvalidReportError")
