"""OpenTelemetry spans. The API is imported only after the application has imported it."""

import logging
import sys
from collections.abc import Generator, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from typing import Any, TypeAlias
from urllib.parse import urlsplit

from .._client import Client
from .._errors import JobSuspended, MillpondError, SnoozeError
from .._records import Wire
from .._version import __version__
from .._wire.stored_error import stored_error

Carrier: TypeAlias = dict[str, str]

_ENTRIES_MAX = 16
_BYTES_MAX = 8192
_KEY_BYTES_MAX = 64
_TYPES = {"send": "send", "flow": "send", "publish": "send", "receive": "receive", "process": "process"}

_has_failed: set[str] = set()


@contextmanager
def harmless(library: str = "OpenTelemetry") -> Iterator[None]:
    """Keeps an error in a monitoring library from changing an outcome, and logs only the first."""
    try:
        yield
    except Exception:
        if library not in _has_failed:
            _has_failed.add(library)
            logging.getLogger("millpond").warning("%s failed; jobs are not affected", library, exc_info=True)


def span(client: Client, operation: str, queue: str | None, jobs: Sequence[Wire]) -> AbstractContextManager[Carrier]:
    """Traces an operation on jobs. A send gets the context to store, and a fetch may add to `jobs` meanwhile."""
    return _Scope(_span(client, operation, queue, jobs)) if _is_enabled(client) else nullcontext({})


def step_span(client: Client, job: Wire, name: str, occurrence: int) -> AbstractContextManager[Carrier]:
    return _Scope(_step_span(job, name, occurrence)) if _is_enabled(client) else nullcontext({})


def name_failed_step(client: Client, name: str) -> None:
    """Marks the span of the current attempt."""
    if _is_enabled(client):
        with harmless():
            sys.modules["opentelemetry.trace"].get_current_span().set_attribute("millpond.step.name", name)


def fail_attempt(client: Client, error: BaseException) -> None:
    """Marks the span of the current attempt with an error that does not pass through it."""
    if _is_enabled(client):
        with harmless():
            _record_error(sys.modules["opentelemetry.trace"].get_current_span(), error)


def _is_enabled(client: Client) -> bool:
    trace = sys.modules.get("opentelemetry.trace")
    if client.tracing and trace:
        with harmless():
            return not isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider)
    return False


def suppressed() -> AbstractContextManager[object]:
    """Hides requests from the application's HTTP instrumentation, if it has any."""
    instrumentation = sys.modules.get("opentelemetry.instrumentation.utils")
    scope: AbstractContextManager[object] = getattr(instrumentation, "suppress_instrumentation", nullcontext)()
    return scope


@dataclass
class _Scope(AbstractContextManager[Carrier]):
    """Unlike `contextmanager`, it assigns nothing to a passing exception, which can be a frozen dataclass."""

    steps: Generator[Carrier, BaseException | None, None]

    def __enter__(self) -> Carrier:
        with harmless():
            return next(self.steps)
        return {}

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, frames: object) -> None:
        with harmless(), suppress(StopIteration):
            self.steps.send(error)


def _span(
    client: Client, operation: str, queue: str | None, jobs: Sequence[Wire]
) -> Generator[Carrier, BaseException | None, None]:
    from opentelemetry import context, propagate, trace

    category = _TYPES.get(operation, "settle")
    attributes = _server_attributes(client) | {
        "messaging.operation.name": operation,
        "messaging.operation.type": category,
    }
    if queue:
        attributes["messaging.destination.name"] = queue
    kind, parent = trace.SpanKind.CLIENT, context.get_current()
    if category == "process" and len(jobs) > 1:
        kind = trace.SpanKind.CONSUMER
    elif category == "process":
        kind, parent = trace.SpanKind.CONSUMER, propagate.extract(jobs[0].get("trace_context", {}))
        attributes["millpond.job.retry_count"] = jobs[0]["retry_count"]
    elif category == "send" and not all("trace_context" in job for job in jobs):
        kind = trace.SpanKind.PRODUCER
    name = f"{operation} {queue}" if queue else operation
    current = trace.get_tracer("millpond", __version__).start_span(name, parent, kind, attributes)
    token = context.attach(trace.set_span_in_context(current, parent))
    try:
        carrier: Carrier = {}
        if category == "send":
            propagate.inject(carrier)
        _record_error(current, (yield _bounded(carrier)))
    finally:
        context.detach(token)
        if len(jobs) == 1 and jobs[0].get("id"):
            current.set_attribute("messaging.message.id", jobs[0]["id"])
        else:
            current.set_attribute("messaging.batch.message_count", len(jobs))
        for job in jobs:
            # Before version 1.23, a span that has started takes no links.
            if job.get("trace_context") and hasattr(current, "add_link"):
                current.add_link(trace.get_current_span(propagate.extract(job["trace_context"])).get_span_context())
        current.end()


def _step_span(job: Wire, name: str, occurrence: int) -> Generator[Carrier, BaseException | None, None]:
    from opentelemetry import trace

    attributes = {"messaging.message.id": job["id"], "millpond.step.name": name, "millpond.step.occurrence": occurrence}
    with trace.get_tracer("millpond", __version__).start_as_current_span(
        f"step {name}", attributes=attributes
    ) as current:
        _record_error(current, (yield {}))


def _record_error(current: Any, error: BaseException | None) -> None:
    from opentelemetry import trace

    if error is None or isinstance(error, SnoozeError | JobSuspended):
        return
    stored = stored_error(error)
    current.set_attribute("error.type", error.code if isinstance(error, MillpondError) else stored["name"])
    current.set_status(trace.StatusCode.ERROR, stored["message"])
    fields = {"exception.type": "name", "exception.message": "message", "exception.stacktrace": "stack"}
    current.add_event("exception", {name: stored[field] for name, field in fields.items()})


def _server_attributes(client: Client) -> dict[str, str | int]:
    transport = client.connection.transport
    url = urlsplit(transport.origin)
    attributes: dict[str, str | int] = {"messaging.system": "millpond"}
    attributes["server.address"] = transport.socket_path or url.hostname or ""
    if not transport.socket_path:
        attributes["server.port"] = url.port or (443 if url.scheme == "https" else 80)
    return attributes


def _bounded(carrier: Carrier) -> Carrier:
    """Drops baggage, and then the largest entries, until the server accepts the context."""
    kept: Carrier = {}
    size = 0
    for key in sorted(carrier, key=lambda key: (key != "traceparent", key == "baggage", len(carrier[key]))):
        size += len(key.encode()) + len(carrier[key].encode())
        if size <= _BYTES_MAX and len(kept) < _ENTRIES_MAX and len(key.encode()) <= _KEY_BYTES_MAX:
            kept[key] = carrier[key]
    return kept
