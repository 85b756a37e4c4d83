"""Keeps the server's schedules in line with the periodic tasks of the workers that are running.

During a rolling deploy, two releases declare different schedules. So each schedule names the worker that set it, and
others remove or take it over only after that worker has gone.
"""

import functools
from contextlib import suppress

from .._clock import now
from .._declarations import Declarations, linked_queues
from .._errors import MillpondError
from .._http.connection import Connection
from .._operation import Operation
from .._options import duration
from .._records import Wire
from .._tasks.plan import Plan
from .settings import logger

CHECK_INTERVAL = 5.0

# Workers that share a queue belong to one application. So this finds its old schedules, even in a queue that it no longer
# has, and spares other applications'.
_QUEUES = "python-worker-queues"
_WORKER = "python-worker-id"
_ANNOTATION_LENGTH_MAX = 4096
_LOOK_BACK_MAX = 60.0
# Leaves another worker that declares the schedule time to take it over.
_CHECKS_BEFORE_REMOVAL = 3

Name = tuple[str, str]
"""A schedule's queue and key."""


class Schedules:
    def __init__(self, server: Connection, plan: Plan, declarations: Declarations, worker_id: str) -> None:
        self._server = server
        self._declarations = declarations
        self._declared: dict[Name, Wire] = {(each["queue"], each["key"]): each for each in plan["schedules"]}
        self._queues = plan["queues"]
        self._worker_id = worker_id
        self._leftovers: dict[Name, int] = {}
        """The undeclared schedules of the start, each with the number of checks since its worker went. They stay here
        after their removal, because another old worker can restore them."""
        self._paused: set[Name] = set()
        self._owners: dict[Name, str | None] = {}
        """The worker that each schedule named in the latest list."""
        self._checked_at = now()

    @property
    def needs_checks(self) -> bool:
        return bool(self._declared or self._leftovers)

    def set_up(self, *, can_wait: bool) -> Operation[None]:
        """A worker that cannot wait for another to go removes its schedules at once. That one then restores them."""
        for name in self._declared:
            yield from self._set(name)
        stored = yield from self._list()
        connected = (yield from self._connected()) if stored and can_wait else set()
        for name, annotations in stored.items():
            queues = annotations.get(_QUEUES, "").split()
            if queues and {name[0], *queues}.intersection(self._queues) and name not in self._declared:
                self._leftovers[name] = 0
                if annotations.get(_WORKER) not in connected:
                    yield from self._remove(name)

    def check(self) -> Operation[None]:
        started = now()
        earlier = self._owners
        stored, connected = (yield from self._list()), (yield from self._connected())
        # A server that does not list this worker, as after its restart, may lack others too.
        is_listed = self._worker_id in connected
        # A starting worker sets its schedules before it connects, so a new owner has until the next check.
        abandoned = {
            name for name, owner in self._owners.items() & earlier.items() if is_listed and owner not in connected
        }
        for name in self._declared:
            if name not in stored:
                yield from self._restore(name)
            elif name in abandoned and _QUEUES in stored[name]:
                yield from self._set(name)
        for name, count in self._leftovers.items():
            self._leftovers[name] = count + 1 if name in abandoned and _QUEUES in stored[name] else 0
            if self._leftovers[name] >= _CHECKS_BEFORE_REMOVAL:
                yield from self._remove(name)
        self._checked_at = started

    def _list(self) -> Operation[dict[Name, Wire]]:
        """Returns the annotations of each schedule, and notes its owner and whether it is paused."""
        schedules = yield from self._server.pages("/jobSchedules", "schedules")
        named = {(each["queue"], each["key"]): each for each in schedules}
        self._owners = {name: each["annotations"].get(_WORKER) for name, each in named.items()}
        self._paused -= named.keys()
        self._paused |= {name for name in self._declared if named.get(name, {}).get("paused")}
        return {name: each["annotations"] for name, each in named.items()}

    def _connected(self) -> Operation[set[str]]:
        # An older server, or a proxy, may have no such list.
        with suppress(MillpondError):
            workers = yield from self._server.pages("/workers", "workers")
            return {worker["id"] for worker in workers if worker["state"] == "connected"}
        return set()

    def _restore(self, name: Name) -> Operation[None]:
        gap = 0 if name in self._paused else min(now() - self._checked_at, _LOOK_BACK_MAX)
        yield from self._set(name, look_back=duration(gap))
        if name in self._paused:
            yield from self._post(name, "pauseSchedule")
        logger.info("restored the schedule %s of %s, which was deleted; pause it to stop it", name[1], name[0])

    def _set(self, name: Name, **changes: object) -> Operation[None]:
        schedule = {field: value for field, value in self._declared[name].items() if field != "queue"}
        queues = "".join(f"{queue} " for queue in sorted(self._queues))[:_ANNOTATION_LENGTH_MAX].rpartition(" ")[0]
        yield from self._declarations.ensure([name[0], *linked_queues(schedule["job"])])
        try:
            annotations = {_QUEUES: queues, _WORKER: self._worker_id}
            yield from self._post(name, "schedule", schedule | changes | {"annotations": annotations})
        except MillpondError as error:
            error.message = f"cannot set the schedule {name[1]}: {error}"
            raise

    def _remove(self, name: Name) -> Operation[None]:
        yield from self._post(name, "unschedule")
        logger.info("removed the schedule %s of %s, which the application no longer declares", name[1], name[0])

    def _post(self, name: Name, verb: str, body: Wire | None = None) -> Operation[object]:
        queue, key = name
        post = functools.partial(self._server.request, "POST", f"/jobQueues/{queue}:{verb}", idempotent=True)
        return self._server.newer_fields.send(body or {"key": key}, post)
