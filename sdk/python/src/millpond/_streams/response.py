"""A job's events as server-sent events. A web framework is imported only for a request of its own."""

import asyncio
import importlib
import math
import re
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from typing import Any

from .._client import Client
from .._clock import now
from .._errors import MillpondError, invalid_field, seconds
from .._operation import Operation, arun, run
from .._options import Duration
from .._records import Wire
from .._wire.json import encode
from .viewer import Viewer

_UNCACHED = {"cache-control": "no-store, no-transform"}
_HEADERS = _UNCACHED | {
    "content-type": "text/event-stream; charset=utf-8",
    "x-accel-buffering": "no",
    # Django's GZipMiddleware would otherwise hold events back.
    "content-encoding": "identity",
}
_RECONNECT_DELAY = b"retry: 1000\n\n"
_KEEP_ALIVE = b": keep-alive\n\n"
_STATUSES = {"job_not_found": 404, "invalid_field": 400}


def events_response(client: Client, queue: str, id: str, request: Any, max_time: Duration | None) -> Operation[Any]:
    empty, streaming = _response_classes(request)
    end = math.inf if max_time is None else now() + seconds("max_time", max_time)
    try:
        viewer = Viewer(client, queue, id, _last_event_id(request))
        first = yield from viewer.read_now()
    except MillpondError as error:
        if error.code not in _STATUSES:
            raise
        return empty(_STATUSES[error.code])
    if viewer.is_done and not first:
        return empty(204)
    # Django reads the whole of an iterator that does not suit its server before it sends anything.
    is_asgi = hasattr(request, "scope")
    return streaming((_abody if is_asgi else _body)(request, viewer, first, end), headers=_HEADERS)


def _last_event_id(request: Any) -> str | None:
    """A new `EventSource` can set only the query. It keeps that URL when it reconnects, so its header is later."""
    query = request.GET if _is_django(request) else request.query_params
    id: str | None = request.headers.get("last-event-id") or query.get("lastEventId")
    return id


def _is_django(request: object) -> bool:
    return hasattr(request, "META")


def _response_classes(request: object) -> tuple[Any, Any]:
    """Returns the constructors of a response with only a status, and of a streaming one."""
    if _is_django(request):
        django = importlib.import_module("django.http")
        return lambda status: django.HttpResponse(status=status, headers=_UNCACHED), django.StreamingHttpResponse
    if any(base.__module__ == "starlette.requests" for base in type(request).__mro__):
        starlette = importlib.import_module("starlette.responses")
        return lambda status: starlette.Response(status_code=status, headers=_UNCACHED), starlette.StreamingResponse
    raise invalid_field("request", request, "a request of Django, Starlette or FastAPI")


def _close_django_connections() -> None:
    """Django would hold them until the response ends. A body starts after the middleware and `ATOMIC_REQUESTS`."""
    for connection in importlib.import_module("django.db").connections.all(initialized_only=True):
        if not connection.in_atomic_block:
            connection.close()


def _body(request: object, viewer: Viewer, first: list[Wire], end: float) -> Iterator[bytes]:
    if _is_django(request):
        _close_django_connections()
    yield _RECONNECT_DELAY + _messages(first)
    with _ending_at_refusal():
        while not viewer.is_done and now() < end:
            yield _messages(run(viewer.read(end)))


async def _abody(request: object, viewer: Viewer, first: list[Wire], end: float) -> AsyncIterator[bytes]:
    if _is_django(request):
        # They belong to the thread that runs the request's synchronous code.
        await importlib.import_module("asgiref.sync").sync_to_async(_close_django_connections)()
    yield _RECONNECT_DELAY + _messages(first)
    with _ending_at_refusal():
        while not viewer.is_done and now() < end:
            try:
                async with asyncio.timeout(None if end == math.inf else end - now()):
                    events = await arun(viewer.read())
            except TimeoutError:
                return
            yield _messages(events)


@contextmanager
def _ending_at_refusal() -> Iterator[None]:
    """The browser then reconnects, and gets the status."""
    try:
        yield
    except MillpondError as error:
        if error.code not in _STATUSES:
            raise


def _messages(events: list[Wire]) -> bytes:
    messages = (b"id: %b\ndata: %b\n\n" % (event["id"].encode(), encode(_for_browser(event))) for event in events)
    return b"".join(messages) or _KEEP_ALIVE


def _for_browser(event: Wire) -> Wire:
    """Leaves errors out, because their messages and stacks can contain secrets."""
    if event["type"] != "result":
        return _camel_case(event)
    shown = ("type", "id", "state", "output") if event["state"] == "completed" else ("type", "id", "state")
    return {name: event[name] for name in shown if name in event}


def _camel_case(fields: Wire) -> Wire:
    """Renames fields as the TypeScript SDK does, so that a page works with either."""
    renamed = {re.sub("_(.)", lambda match: match[1].upper(), name): value for name, value in fields.items()}
    if "waitingFor" in renamed:
        renamed["waitingFor"] = _camel_case(renamed["waitingFor"])
    return renamed
