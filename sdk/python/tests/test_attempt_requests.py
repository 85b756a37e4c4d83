"""How long a worker's request is repeated behind a proxy, on a clock that each try advances by a second."""

import asyncio
from types import SimpleNamespace

import pytest

from millpond import MillpondError
from millpond._http import attempt, retry
from millpond._operation import arun
from millpond._worker.link import Link

JOB = {"queue": "q", "id": "j", "lease_generation": "1"}


def in_task(server, request):
    list(attempt.AttemptRequests(server, JOB, lambda: False).persist(request))


def in_supervisor(server, request):
    asyncio.run(Link(server).persist(lambda: arun(request())))


@pytest.mark.parametrize("persist", [in_task, in_supervisor])
@pytest.mark.parametrize(("outage", "seconds"), [(range(0), 30), (range(600), 630), (range(20, 600), 630)])
def test_a_refused_request_is_given_up_once_others_have_passed_for_30_s(monkeypatch, persist, outage, seconds):
    clock = SimpleNamespace(time=-1)
    monkeypatch.setattr(retry, "now", lambda: clock.time)
    monkeypatch.setattr("millpond._worker.link.RETRY_INTERVAL", 0)

    def respond(is_refused):
        if is_refused:
            raise MillpondError("unexpected_response", "a page", status=403)
        yield from ()

    def request():
        clock.time += 1
        return respond(True)

    with pytest.raises(MillpondError, match="a page"):
        persist(SimpleNamespace(request=lambda *_, **__: respond(clock.time in outage)), request)
    assert clock.time == seconds


def test_a_request_is_given_up_when_its_attempt_has_ended():
    def request():
        raise MillpondError("unexpected_response", "a page", status=503, retryable=True)

    has_ended = iter([False, False, True])
    pauses = []
    with pytest.raises(MillpondError, match="a page"):
        pauses.extend(attempt.AttemptRequests(None, JOB, has_ended.__next__).persist(request))
    assert len(pauses) == 2
