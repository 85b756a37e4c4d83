"""How long a task's request is repeated behind a proxy, on a clock that each pause advances by a second."""

from types import SimpleNamespace

import pytest

from millpond import MillpondError
from millpond._http import attempt


@pytest.mark.parametrize(("heartbeats_pass", "seconds"), [(True, 30), (False, 600)])
def test_a_refused_request_is_given_up_early_only_while_heartbeats_pass(monkeypatch, heartbeats_pass, seconds):
    pauses = []
    monkeypatch.setattr(attempt, "now", lambda: len(pauses))

    def request(_method="GET", path="", *_, **__):
        if not (heartbeats_pass and path.endswith(":touch")):
            raise MillpondError("unexpected_response", "a page", status=403)
        yield from ()

    job = {"queue": "q", "id": "j", "lease_generation": "1"}
    requests = attempt.AttemptRequests(SimpleNamespace(request=request), job, lambda: len(pauses) >= 600)
    with pytest.raises(MillpondError, match="a page"):
        pauses.extend(requests.persist(request))
    assert len(pauses) == seconds
