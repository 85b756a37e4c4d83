"""Turns the outcomes of a call that has ended into results and errors."""

from typing import Any

from .._endings import ending_error, ending_text
from .._errors import CallError, CallTimeoutError
from .._http.connection import JOBS_PER_REQUEST
from .._operation import Operation
from .._records import Wire
from .._steps.runner import Steps
from .request import CallRequest

# Each caller adds to the message of the error that it passes on.
_ENDING_LENGTH_MAX = 2000
_EXISTING = "; it is an existing job with the same ID or key, so retry or delete it first"


class UnusableOutcome(Exception):
    """Fails the job when the task would receive the call, which it does not if that loses a race."""


def read_outcomes(steps: Steps, step: Wire, request: CallRequest) -> Operation[list[Any] | Exception]:
    """Returns what the call returns, or else what it raises."""
    try:
        return (yield from _read(steps, step, request))
    except UnusableOutcome as error:
        return error


def _read(steps: Steps, step: Wire, request: CallRequest) -> Operation[list[Any] | Exception]:
    counts = step["call"]
    if step["state"] == "timed_out":
        return CallTimeoutError(f"call {request.name!r} did not end in time", call=request.name)
    if "error" in counts:
        raise UnusableOutcome(f"call {request.name!r}: {counts['error']}")
    raises = step["state"] == "failed" and not request.return_exceptions
    query: Wire = {"state": "unsuccessful", "page_size": 1} if raises else {"page_size": JOBS_PER_REQUEST}
    values = yield from _values(steps, request, counts["failed"], [step["result"]] if step.get("result") else [])
    while len(values) < (1 if raises else counts["total"]):
        if query.get("page_token") == "":
            raise UnusableOutcome(f"call {request.name!r}: the server no longer has the outcomes of its jobs")
        page = yield from steps.gate.guard(steps.store.children(step["number"], query))
        values += yield from _values(steps, request, counts["failed"], page["children"])
        query["page_token"] = page.get("next_page_token") or ""
    return values[0] if raises else values


def _values(steps: Steps, request: CallRequest, failed_count: int, children: list[Wire]) -> Operation[list[Any]]:
    client = steps.attempt.client
    for child in children:
        job = request.job_at(child["index"])
        if child.get("existing") and job and job._task and job.fields.get("dedup_key"):
            yield from client.shared_keys.note_refusal(
                client.connection, "dedup_key", child["queue"], job._task, child["id"]
            )
    return [_value(request, failed_count, child) for child in children]


def _value(request: CallRequest, failed_count: int, child: Wire) -> Any:
    subject = f"call {request.name!r}: job {child['id']} in {child['queue']}"
    output = child.get("output")
    if child["state"] == "completed":
        job = request.job_at(child["index"])
        types = job._types if job else None
        try:
            return types.load_result(output) if types else output
        except Exception as mismatch:  # noqa: BLE001 - a model's own validator can raise anything
            raise UnusableOutcome(f"{subject} completed, but its {mismatch}") from None
    count = f" ({failed_count} jobs did not complete)" if failed_count > 1 else ""
    advice = _EXISTING if child.get("existing") and child["state"] in ("failed", "cancelled") else ""
    error = CallError(
        f"{subject} {_shortened(ending_text(child))}{count}{advice}",
        call=request.name,
        output=output,
        failed_count=failed_count,
        **{name: child[name] for name in ("queue", "id", "index", "state")},
    )
    error.__cause__ = ending_error(child)
    return error


def _shortened(text: str) -> str:
    """The end has the error of the deepest descendant."""
    half = _ENDING_LENGTH_MAX // 2
    return text if len(text) <= _ENDING_LENGTH_MAX else f"{text[:half]} … {text[-half:]}"
