"""How calls treat a gateway's failures, on a clock that only their pauses advance."""

import math
import time
from email.utils import formatdate
from types import SimpleNamespace

import pytest

from millpond import Millpond, MillpondError
from millpond._http.blocking import Response
from millpond._http.connection import Connection
from millpond._operation import Sleep
from millpond._streams.viewer import Viewer

URL = "http://127.0.0.1:1"
ID = "00000000-0000-4000-8000-000000000001"


@pytest.fixture
def through(monkeypatch):
    """Returns a function that runs an operation without I/O, and returns its error and the second of each try."""
    clock = SimpleNamespace(time=0)
    for module in ("_http.connection", "_handle"):
        monkeypatch.setattr(f"millpond.{module}.now", lambda: clock.time)

    def run(operation, status, retry_after="", outage=0.001):
        clock.time = 0
        seconds = []
        response = None
        try:
            while True:
                effect = operation.send(response)
                if isinstance(effect, Sleep):
                    clock.time += effect.seconds
                    response = None
                    continue
                seconds.append(int(clock.time))
                is_down = clock.time < outage
                body = b"<html>" if is_down else b'{"state":"completed","id":"a"}'
                response = Response(status if is_down else 200, body, retry_after, "")
        except StopIteration:
            return None, seconds
        except MillpondError as error:
            return error, seconds

    return run


def call(idempotent=True):
    return Connection(URL).request("POST", "/x", idempotent=idempotent)


@pytest.mark.parametrize("status", [502, 503, 504, 520, 521, 522, 523, 524, 525, 526, 530])
def test_a_call_is_repeated_only_if_that_is_safe(through, status):
    assert through(call(), status) == (None, [0, 0])
    error, seconds = through(call(idempotent=False), status, "2")
    assert (error.retryable, error.effect, error.retry_after, seconds) == (True, "unknown", 2, [0])


@pytest.mark.parametrize("status", [500, 501, 505, 519, 531])
def test_no_call_is_repeated_after_another_error_page(through, status):
    error, seconds = through(call(), status, "2")
    assert (error.retryable, error.effect, error.retry_after, seconds) == (False, "unknown", None, [0])


def test_a_call_waits_for_retry_after_in_seconds_or_as_a_date(through, monkeypatch):
    monkeypatch.setattr(time, "time", lambda: 100)
    delays = {"20": 20, formatdate(109, usegmt=True): 9, formatdate(91, usegmt=True): 0, "soon": 0}
    for retry_after, second in delays.items():
        assert through(call(), 503, retry_after) == (None, [0, second])


def test_a_retry_after_beyond_the_timeout_slows_the_tries_but_does_not_end_them(through):
    assert through(call(), 503, "3600", outage=20) == (None, [0, 15, 22])
    error, seconds = through(call(), 503, "3600", outage=math.inf)
    assert (error.status, error.retry_after) == (503, 60)
    assert len(seconds) < 10


@pytest.mark.parametrize(("retry_after", "second"), [(2, 2), (3600, 5)])
def test_a_wait_for_a_result_and_a_viewer_pause_for_up_to_5_s(through, retry_after, second):
    app = Millpond(url=URL)
    handle = app.job_queue("q").job(ID)
    assert through(handle._result(None), 503, str(retry_after)) == (None, [0, second])

    reading = Viewer(handle._client, "q", ID, None).read()
    next(reading)
    page = MillpondError("unexpected_response", "a page", status=503, retryable=True, retry_after=retry_after)
    assert reading.throw(page) == Sleep(second)
