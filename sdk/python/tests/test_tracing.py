import asyncio
import json
from pathlib import Path

import pytest
from opentelemetry import baggage, context, trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from support import WAIT, extend_tasks, unknown_field

from millpond import Millpond, current_job

EXPORT = """
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, ConsoleSpanExporter
trace.set_tracer_provider(provider := TracerProvider())
exporter = ConsoleSpanExporter(out=open("spans", "a"), formatter=lambda span: span.to_json(None) + "\\n")
provider.add_span_processor(BatchSpanProcessor(exporter))
"""


@pytest.fixture
def spans(monkeypatch):
    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(trace, "_TRACER_PROVIDER", provider)
    return exporter.get_finished_spans


def test_a_step_that_runs_is_a_child_span_and_a_suspension_is_no_error(millpond_server, spans):
    app = Millpond()

    @app.task
    def nap():
        current_job().step("first", int)
        current_job().sleep("nap", 3600)
        current_job().step("second", int, "x")

    handle = nap.using(retry_limit=0).enqueue()
    millpond_server.drain()
    millpond_server.skip_sleep(handle)
    millpond_server.drain(raise_errors=False)
    _, first, suspended, second, failed = spans()
    assert (first.name, first.parent) == ("step first", suspended.context)
    assert (second.name, second.parent) == ("step second", failed.context)
    assert [each.status.is_ok for each in (first, suspended, second, failed)] == [True, True, False, False]
    assert [each.attributes.get("millpond.step.name") for each in (suspended, failed)] == [None, "second"]


def test_a_called_job_continues_its_callers_trace(local, drain, spans):
    child = local.task(name="child")(lambda: None)
    local.task(name="parent")(lambda: current_job().call("child", child.prepare())).enqueue()
    drain()
    _, send, suspended, called, _ = spans()
    assert (send.parent.span_id, called.parent.span_id) == (suspended.context.span_id, send.context.span_id)


def test_every_attempt_continues_the_senders_trace(tasks, worker, spans):
    extend_tasks(EXPORT)
    handle = asyncio.run(tasks.end.using(retry_delay=0, retry_backoff=False).aenqueue("flaky"))
    assert worker("--drain").wait(WAIT) == 0
    [send] = spans()
    assert (send.name, send.kind.name, send.attributes["messaging.message.id"]) == (
        "send default",
        "PRODUCER",
        handle.id,
    )
    attempts = [json.loads(line) for line in Path("spans").read_text().splitlines()]
    assert [(each["name"], int(each["parent_id"], 16)) for each in attempts] == [
        ("process default", send.context.span_id)
    ] * 2
    assert [each["attributes"].get("error.type") for each in attempts] == ["ConnectionError", None]


INSTRUMENT = """
from opentelemetry.instrumentation.aiohttp_client import AioHttpClientInstrumentor
AioHttpClientInstrumentor().instrument()
"""


def test_http_instrumentation_records_a_tasks_requests_and_not_the_workers(tasks, worker):
    extend_tasks(EXPORT + INSTRUMENT)
    tasks.gather.enqueue()
    assert worker("--drain").wait(WAIT) == 0
    assert [json.loads(line)["name"] for line in Path("spans").read_text().splitlines()] == ["GET", "process default"]


def test_a_fetch_links_to_the_senders(app, spans):
    queue = app.job_queue("q")
    queue.send()
    queue.complete(queue.fetch())
    send, receive, complete = spans()
    assert [link.context.span_id for link in receive.links] == [send.context.span_id]
    assert (receive.name, complete.attributes["messaging.operation.type"]) == ("receive q", "settle")


def test_what_is_stored(app, proxy, spans):
    def stored(app, **options):
        return app.job_queue("q").send(**options).get().raw.get("trace_context", {})

    assert stored(app, trace_context={"own": "1"}) == {"own": "1"}
    assert stored(Millpond(url=proxy.url, tracing=False)) == {}
    token = context.attach(baggage.set_baggage("a", "x" * 4085, baggage.set_baggage("b", "x" * 4085)))
    assert list(stored(app)) == ["traceparent"]
    context.detach(token)
    proxy.before = lambda _, body: b"trace_context" in body and unknown_field("jobs[0].trace_context")
    assert stored(Millpond(url=proxy.url)) == {}


def test_an_error_in_tracing_changes_no_outcome(millpond_server, spans, monkeypatch):
    app = Millpond()
    divide = app.task(retry_limit=0)(lambda by: 6 / by)
    broken = ["sdk.trace.Tracer.start_span", "propagate.inject", "propagate.extract", "trace.get_tracer_provider"]
    for name in [*broken, *(f"sdk.trace.Span.{each}" for each in ("add_link", "add_event", "set_attribute", "end"))]:
        with monkeypatch.context() as patch:
            patch.setattr(f"opentelemetry.{name}", None)
            divide.enqueue(2), divide.enqueue(0)
            good, bad = millpond_server.drain(raise_errors=False)
        assert (good.output, bad.output["name"]) == (3, "ZeroDivisionError"), name
        assert not trace.get_current_span().is_recording()


def test_the_jobs_of_a_batch_continue_its_senders_trace(app, spans):
    queue = app.job_queue("q")
    app.send_batch([queue.prepare()], final=queue.prepare())
    [send] = spans()
    parents = [job.raw["trace_context"]["traceparent"].split("-")[2] for job in queue.find_jobs()]
    assert parents == [f"{send.context.span_id:016x}"] * 2
