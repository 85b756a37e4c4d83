"""Does for inline jobs what the server does around a call, and finds the job that `on_failure` has sent."""

from typing import Any

from .._client import Client
from .._handle import JobHandle
from .._job_queue import JobQueue
from .._operation import Operation
from .._records import Wire
from .._stores.steps import InlineSteps

_ENDED = ("completed", "failed", "cancelled")


def advance_children(client: Client, job: Wire, steps: InlineSteps) -> Operation[None]:
    """Runs the unfinished children of the job's calls, or cancels those of calls that have ended."""
    for step, child in steps.unfinished_children():
        handle: JobHandle[Any] = JobHandle(client, child["queue"], child["id"])
        awaiting = client.inline_awaiting.setdefault(handle.id, set())
        is_new = (job["queue"], job["id"]) not in awaiting
        awaiting.add((job["queue"], job["id"]))
        if not child.get("existing"):
            client.inline_callers[handle.id] = steps.caller_of(step)
            if step["state"] != "pending" and not step["call"]["detached"]:
                yield from handle._cancel()
            elif child.pop("is_reopened", False):
                yield from _reopen(client, handle)
            elif is_new:
                yield from client.run_inline([(handle.queue, handle.id)])
        stored = yield from handle._stored()
        if stored["state"] in _ENDED:
            steps.end_child(step, child, stored["state"], client.coder.decode_fields(stored, "output").get("output"))


def _reopen(client: Client, handle: JobHandle[Any]) -> Operation[None]:
    if not (yield from handle._retry()) and (yield from handle._change("resume")):
        yield from client.run_inline([(handle.queue, handle.id)])


def after_end(client: Client, job: Wire, *, has_completed: bool) -> Operation[None]:
    if steps := client.inline_steps.get(job["id"]):
        steps.end(has_completed=has_completed)
        yield from advance_children(client, job, steps)
    if not has_completed and job.get("on_failure"):
        queued = yield from JobQueue(client, job["on_failure"])._find_jobs(states=["created"])
        copies = (each for each in queued if each.source and "reason" in each.source and each.source["id"] == job["id"])
        yield from client.run_inline((each.queue, each.id) for each in copies)
    for queue, id in client.inline_awaiting.pop(job["id"], ()):
        if client.inline_steps[id].suspended_attempt is not None:
            yield from client.run_inline([(queue, id)])
