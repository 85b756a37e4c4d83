"""Brings the server's queues and schedules in line with what the application declares."""

from .._client import linked_queues
from .._errors import MillpondError
from .._operation import Operation
from .._registry import Registry
from .leases import lease_length
from .settings import logger
from .watcher import Source

# Marks a periodic task's schedule with the queues of the worker that set it. Workers that share a queue belong to one
# application, so this finds its old schedules, even in a queue that it no longer has, and spares other applications'.
_ANNOTATION = "python-worker-queues"
_ANNOTATION_LENGTH_MAX = 4096


def set_up(registry: Registry, queues: list[str]) -> Operation[list[Source]]:
    client = registry.client
    sources = []
    for name in dict.fromkeys([*client.queue_options, *queues]):
        queue = yield from client.ensure_queue(name, client.queue_options.get(name, {}))
        if name in queues:
            sources.append(Source(name, registry.fetch_options.get(name, {}), lease_length(queue["spec"])))
    yield from set_schedules(registry, queues)
    yield from _remove_old_schedules(registry, queues)
    return sources


def set_schedules(registry: Registry, queues: list[str]) -> Operation[None]:
    owner = "".join(f"{name} " for name in sorted(queues))[:_ANNOTATION_LENGTH_MAX].rpartition(" ")[0]
    for (queue, key), schedule in registry.schedules.items():
        yield from registry.client.create_queues([queue, *linked_queues(schedule["job"])])
        body = schedule | {"annotations": {_ANNOTATION: owner}}
        try:
            yield from registry.client.connection.request("POST", f"/jobQueues/{queue}:schedule", body, idempotent=True)
        except MillpondError as error:
            error.message = f"cannot set the schedule {key}: {error}"
            raise


def _remove_old_schedules(registry: Registry, queues: list[str]) -> Operation[None]:
    server = registry.client.connection
    for schedule in (yield from server.pages("/jobSchedules", "schedules")):
        queue, key, owner = schedule["queue"], schedule["key"], schedule["annotations"].get(_ANNOTATION)
        if owner and {queue, *owner.split()}.intersection(queues) and (queue, key) not in registry.schedules:
            yield from server.request("POST", f"/jobQueues/{queue}:unschedule", {"key": key}, idempotent=True)
            logger.info("removed the schedule %s of %s, which the application no longer declares", key, queue)
