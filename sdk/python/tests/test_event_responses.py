"""Where a response of server-sent events starts and ends."""

import json
import math
import re
import sys
from datetime import timedelta
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import Request, urlopen

import pytest
from starlette.requests import Request as StarletteRequest
from support import WAIT, eventually, free_port, listens

from millpond import MillpondError
from millpond._options import parse_duration

SITES = """
import millpond
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.wsgi import get_wsgi_application
from django.urls import path
from starlette.applications import Starlette
from starlette.routing import Route

queue = millpond.Millpond(url=URL).job_queue("q")

def view(request, id):
    return queue.job(id).events_response(request, max_time=float(request.GET["time"]))

async def endpoint(request):
    job = queue.job(request.path_params["id"])
    return await job.aevents_response(request, max_time=float(request.query_params["time"]))

settings.configure(ROOT_URLCONF="web", ALLOWED_HOSTS=["*"])
urlpatterns = [path("<id>", view)]
asgi = get_asgi_application()
wsgi = get_wsgi_application()
starlette = Starlette(routes=[Route("/{id}", endpoint)])
"""


@pytest.mark.parametrize("site", ["starlette", "asgi", "wsgi"])
def test_a_response_ends_at_max_time_and_resumes_from_the_query(site, app, proxy, spawn):
    Path("web.py").write_text(f"URL = {proxy.url!r}{SITES}")
    port = free_port()
    interface = "wsgi" if site == "wsgi" else "asgi3"
    web = spawn(sys.executable, "-m", "uvicorn", f"web:{site}", "--port", str(port), "--interface", interface)
    queue = app.job_queue("q")
    queue.send(1)
    [job] = queue.fetch(1)
    eventually(lambda: listens(port))

    def get(time=0, header="", **query):
        url = f"http://127.0.0.1:{port}/{job.id}?{urlencode(query | {'time': time})}"
        return urlopen(Request(url, headers={"Last-Event-ID": header}), timeout=WAIT)

    def events(response):
        with response:
            return [json.loads(data) for data in re.findall(b"data: (.*)", response.read())]

    [state] = events(get())
    assert events(get(lastEventId=state["id"])) == []
    assert events(get(header=state["id"], lastEventId="not an id")) == []
    assert pytest.raises(HTTPError, get, lastEventId="not an id").value.status == 400

    waits = []
    proxy.before = lambda _, body: waits.append(json.loads(body)["wait"])
    assert events(get(0.2)) == [state]
    if site == "wsgi":
        # A thread cannot be cancelled, so its poll must end in time.
        assert max(map(parse_duration, waits)) <= 0.2

    proxy.before = lambda *_: (502, b"<html>")
    assert events(get(0.2)) == []

    proxy.before = lambda *_: None
    viewer = get(0.5)
    web.terminate()
    assert events(viewer) == [state]
    web.wait(WAIT)


def test_max_time_is_a_duration(app):
    handle = app.job_queue("q").send(1)
    request = StarletteRequest({"type": "http", "headers": [], "query_string": b""})
    assert handle.events_response(request, max_time=timedelta(seconds=20)).status_code == 200
    for value in (-1, "20s", True, math.nan):
        assert pytest.raises(MillpondError, handle.events_response, request, max_time=value).value.field == "max_time"
