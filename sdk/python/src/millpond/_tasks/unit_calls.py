"""Replaces the children of a call in a unit test. Their arguments and results still have their task's types."""

import functools
import inspect
from collections.abc import Mapping

from .._context import current_run
from .._errors import MillpondError, invalid_field
from .._queue_task import QueueTask
from .._records import Wire, task_name
from .._task_rules import DEFAULT_RULES
from .registry import Registry, Runner, read_payload


def child_stub(registry: Registry, stubs: Mapping[str, object], step: Wire, index: int, job: Wire) -> Runner | None:
    """Returns None if the child's own task runs."""
    name = step["name"]
    if name not in stubs:
        if not registry.can_run(job):
            message = f"the application has no task for call {name!r} to {job['queue']}: stub it in `steps`"
            raise MillpondError("invalid_state", message)
        return None
    stub = stubs[name]
    if not (job["is_single"] or callable(stub) or isinstance(stub, Exception)):
        total = step["call"]["total"]
        if not isinstance(stub, list | tuple) or len(stub) != total:
            raise invalid_field(f"steps[{name!r}]", stub, f"a function, or a list of {total} results")
        stub = stub[index]
    task = registry.queue_tasks.get(job["queue"]) or registry.senders.get(f"stub {job['queue']}")
    if isinstance(task, QueueTask):
        rules = task._rules
        payload = {"task": task.name, "args": task._arguments_for(job["data"])}
    elif task_name(job) in registry.tasks or job["queue"] in registry.rule_finders:
        rules = registry.resolve(job).rules
        payload = job["data"]
    elif remote := registry.senders.get(f"stub {job['queue']} {task_name(job)}"):
        rules = remote._rules
        payload = job["data"]
    else:
        rules = DEFAULT_RULES
        payload = None
    return Runner(functools.partial(_call, stub, payload), inspect.iscoroutinefunction(stub), rules)


def _call(stub: object, payload: Wire | None, job: Wire) -> object:
    if isinstance(stub, Exception):
        raise stub
    if not callable(stub):
        return stub
    args, kwargs = current_run().arguments(*read_payload(payload)) if payload else ([job["data"]], {})
    return stub(*args, **kwargs)
