"""Reads a response, which can also come from a proxy in front of the server."""

import json
import re
import time
from typing import Any

from .._errors import MillpondError
from .blocking import Response

_SHOWN_LENGTH_MAX = 200
# A proxy returns these while the server behind it restarts. Those from 520 are Cloudflare's.
_GATEWAY_FAILURES = {502, 503, 504, *range(520, 531)}
# A maintenance page can ask for an hour whatever the outage.
_GATEWAY_DELAY_MAX = 60.0
# A proxy's page can be JSON with status 200, so the routes of senders and workers must return one of these fields.
_EXPECTED_FIELDS = [
    (re.compile(r"/jobQueues/[^/]+:(send|fetch|complete|fail|release|touch|report|step)$"), ("results", "jobs", "ids")),
    (re.compile(r"/jobs:(follow|sampleWaiting)$|:repair$"), ("jobs", "discarded")),
    (re.compile(r"/workers:(watch|abandon)$"), ("ready", "released_count")),
    (re.compile(r"/v1(/orgs(/[^/]+){5})?/jobQueues/[^/]+/jobs/[^/:]+(/steps|/parents)?$"), ("state", "steps", "jobs")),
    (re.compile(r"/jobBatches/[^/]+:add$|/jobs:declare$"), ("results",)),
    (re.compile(r"/jobQueues/[^/]+:(hold|schedule)$"), ("spec", "expression")),
    (re.compile(r"/v1(/orgs(/[^/]+){5})?/(jobQueues|jobSchedules)$"), ("job_queues", "spec", "schedules")),
    (re.compile(r"^(GET|PATCH) .*/v1(/orgs(/[^/]+){5})?/jobQueues/[^/:]+$"), ("spec",)),
]


def decode(response: Response, method: str, path: str) -> Any:
    """Returns the JSON of a successful response, and raises the error of any other."""
    status = response.status
    try:
        body = {} if status == 204 else json.loads(response.body)
    except ValueError:
        body = None
    if isinstance(body, dict) and status < 300 and _suits(body, method, path):
        return body
    if isinstance(body, dict) and isinstance(body.get("code"), str) and "effect" in body:
        raise MillpondError(
            body["code"],
            body.get("detail", body["code"]),
            status=status,
            reason=body.get("reason"),
            field=body.get("field"),
            value=body.get("value"),
            limit=body.get("limit"),
            retryable=body.get("retryable", False),
            effect="none" if body["effect"] == "none" else "unknown",
            retry_after=body.get("retry_after_ms", 0) / 1000 or None,
        )
    raise _proxy_error(response)


def _suits(body: dict[str, Any], method: str, path: str) -> bool:
    target = f"{method} {path.partition('?')[0]}"
    for route, fields in _EXPECTED_FIELDS:
        if route.search(target):
            return any(field in body for field in fields)
    return True


def _proxy_error(response: Response) -> MillpondError:
    code, status = "unexpected_response", response.status
    if status == 413:
        message = "a proxy refused the request as too large (status 413); let it accept bodies of 16 MiB"
        return MillpondError(code, message, status=status)
    if 300 <= status < 400 and response.location:
        target = response.location[:_SHOWN_LENGTH_MAX]
        message = f"the request was redirected to {target!r} (status {status}); set url to the server's own address"
        return MillpondError(code, message, status=status)
    message = f"the response is not from a Millpond server: status {status}, {response.body[:_SHOWN_LENGTH_MAX]!r}"
    if status == 429:
        # A rate limiter refuses a request before it forwards it.
        return MillpondError(code, message, status=status, retryable=True, retry_after=_delay(response.retry_after))
    if status not in _GATEWAY_FAILURES:
        return MillpondError(code, message, status=status, effect="unknown")
    delay = _delay(response.retry_after)
    retry_after = delay and min(delay, _GATEWAY_DELAY_MAX)
    # Even "cannot connect" describes only the gateway's last try, and an earlier one may have reached the server.
    return MillpondError(code, message, status=status, retryable=True, effect="unknown", retry_after=retry_after)


def _delay(retry_after: str) -> float | None:
    """Reads `Retry-After`, which is seconds or a date. Returns None unless it is in the future."""
    # The package is slow to import, and rarely needed.
    from email.utils import parsedate_to_datetime

    if re.fullmatch("[0-9]{1,9}", retry_after):
        return int(retry_after) or None
    try:
        return max(parsedate_to_datetime(retry_after).timestamp() - time.time(), 0) or None
    except (ValueError, OverflowError):
        return None
