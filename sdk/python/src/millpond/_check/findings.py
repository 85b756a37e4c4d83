"""What would stop one waiting job under this release."""

from collections.abc import Iterator
from typing import NamedTuple

from .._codec import Coder
from .._errors import CodecError, DepartureError, MillpondError, TerminalError, chosen_outcome, leaves
from .._http.connection import is_transient
from .._http.read_only import NoResponse
from .._records import Wire
from .._steps.raised import Raised
from .._tasks.execution import Execution
from .._tasks.registry import Registry
from .._wire.stored_error import stored_error


class Finding(NamedTuple):
    cause: str
    """A key of the table in `report.py`."""
    step: str | None = None
    detail: str | None = None


def unreadable(error: BaseException, coder: Coder) -> Finding:
    """Raises an outage again, since that says nothing about the release."""
    if isinstance(error, MillpondError) and is_transient(error):
        raise error
    return Finding("unreadable", detail=_describe(error, coder))


def prepare_replay(registry: Registry, job: Wire) -> Execution | Finding:
    """Takes a job as it was read, with its `workflow`."""
    client = registry.client
    queue = job["queue"]
    name = job["workflow"]["name"]
    versions = registry.workflows_in(queue) if queue in registry.queue_tasks else registry.workflows
    if (version := versions.get(name)) is None:
        tasks = (client.task_options | client.task_finder()).get(queue, {})
        return Finding("task" if name in tasks or queue in registry.queue_tasks else "undeclared")
    if queue not in registry.queues and queue not in client.queue_options:
        return Finding("undeclared")
    if version < job["workflow"]["version"]:
        return Finding("lower_version")
    if job["data"] == {"$hidden": True}:
        return Finding("unreadable", detail="the key hides payloads")
    execution = Execution(registry, job | {"state": "active", "lease_generation": "0"}, lambda *_: None)
    if not execution.rules.is_workflow:
        return Finding("undeclared")
    execution.state.only_replay()
    return execution


def finding_of(execution: Execution) -> Finding | None:
    """Takes a replay that has ended, or that has its verdict."""
    steps = execution.task_run.steps
    coder = execution.state.client.coder
    if refusal := execution.task_run.refusal:
        return unreadable(refusal, coder) if isinstance(refusal, CodecError) else Finding("input", detail=str(refusal))
    if steps and steps.gate.verdict:
        return None if steps.gate.is_suspended else _finding_in(steps.gate.verdict, steps.gate.refused_step, coder)
    if execution.error is None:
        return None
    if not steps or steps.journal.first_missing():
        return unreadable(execution.error, coder)
    return _finding_after_steps(execution.error, steps.failures.raised, coder)


def already_fails_with(job: Wire, error: BaseException | None) -> bool:
    """Returns whether the deployed code has just failed the job with this error.

    The state `retry` alone does not show that: it outlasts later suspensions, and a manual retry or a suspension under
    `key_strict_fifo` also sets it.
    """
    if error is None or job["state"] != "retry" or "waiting_for" in job:
        return False
    stored = _headings(job.get("output"))
    raised = _headings(stored_error(error))
    # The groups of all TaskGroups have the same message, so only the member that is stored as a cause differs.
    return stored == raised if isinstance(error, BaseExceptionGroup) else stored[:1] == raised[:1]


def _headings(stored: object) -> list[tuple[object, object]]:
    """Returns the name and message of a stored error, and of each of its causes."""
    if not isinstance(stored, dict):
        return []
    return [(stored.get("name"), stored.get("message")), *_headings(stored.get("cause"))]


def _finding_after_steps(error: BaseException, raised: Raised, coder: Coder) -> Finding | None:
    """Passing on a stored failure, or choosing an outcome such as a `TerminalError`, is the job's intended path."""
    # A TaskGroup cancels the calls beside an error, and keeps that cancellation as its context.
    chain = [each for each in _chain(error, set()) if isinstance(each, Exception)]
    if chosen_outcome(error) is not None or any(map(raised.call_of, chain)):
        return None
    for each in chain:
        if isinstance(each, NoResponse) or (isinstance(each, MillpondError) and is_transient(each)):
            return unreadable(each, coder)
    return Finding("error", detail=_describe(leaves(error)[0], coder))


def _chain(error: BaseException | None, seen: set[int]) -> Iterator[BaseException]:
    if error is not None and id(error) not in seen:
        seen.add(id(error))
        yield error
        members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
        for each in (*members, error.__cause__, error.__context__):
            yield from _chain(each, seen)


def _finding_in(verdict: BaseException, step: str | None, coder: Coder) -> Finding:
    if not isinstance(verdict, DepartureError):
        return (
            Finding("refusal", step, str(verdict)) if isinstance(verdict, TerminalError) else unreadable(verdict, coder)
        )
    cause, step = verdict._departure
    if cause == "unfit_outcome":
        return Finding(cause, step, str(verdict))
    if (raised := verdict.__cause__) is None:
        return Finding(cause, step)
    if dropped := next((each for each in leaves(raised) if isinstance(each, NoResponse)), None):
        return unreadable(dropped, coder)
    return Finding(cause, step, f"the workflow raised {_describe(raised, coder)}")


def _describe(error: BaseException, coder: Coder) -> str:
    """With a codec, only the SDK's own messages are quoted, because the application's can contain decoded values."""
    stored = stored_error(error)
    if coder.has_codec and type(error) not in (MillpondError, CodecError, NoResponse):
        return str(stored["name"])
    return f"{stored['name']}: {stored['message']}".removesuffix(": ")
