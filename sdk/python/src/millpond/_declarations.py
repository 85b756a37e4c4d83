"""Sends the options of queues and tasks to the server, which weighs them against its defaults and an operator's."""

import functools
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, TypedDict, TypeVar

from ._errors import MillpondError, invalid_field
from ._http.connection import Connection
from ._operation import Operation
from ._options import CONCURRENCY_OPTIONS, JobSettings, given
from ._queue_setup import change_queue, create_queue
from ._records import Wire
from ._wire.names import check_name

T = TypeVar("T")

RENEW_INTERVAL = 10.0
TASKS_PER_QUEUE = 2000
LINKS = ("dead_letter", "on_complete", "on_failure")
"""The options that name another queue."""

_QUEUES_PER_REQUEST = 1000
_TASK_NAME_BYTES_MAX = 255
_VERSION_MAX = 2**31 - 1
_DECLARABLE = {*JobSettings.__annotations__, "priority", "on_failure"}
_JOB_OPTIONS = {*_DECLARABLE, "cost"}
_NEWER_OPTIONS = ("on_failure", "limit", "circuit_breaker", "cost", "delete_failed_after")


class QueueDeclaration(TypedDict, total=False):
    options: Wire
    tasks: dict[str, Wire]
    workflows: list[str]
    """Those of its `tasks` that are workflows."""
    handler: str
    """The one that takes every job's payload as it is."""
    unlisted: bool
    """Whether its `tasks` belong to other queues, so that the server lists them only if a request names this one."""
    keep_defaults: bool
    defaults: Wire
    """The application's replacements for the server's task defaults, such as Django's."""


class Declared(TypedDict):
    """Plain JSON, so that a process without the application can send it."""

    queues: dict[str, QueueDeclaration]
    applied: list[str]
    """The queues that a worker changes. It only creates the others."""
    limits: dict[str, Wire]


def linked_queues(options: Wire) -> list[str]:
    """Returns the queues that receive copies of jobs with these options."""
    return [check_name(name, options[name]) for name in LINKS if options.get(name)]


def declarable(options: Wire) -> Wire:
    """Leaves out the job options that describe one send, such as keys and delays."""
    return {name: value for name, value in options.items() if name in _DECLARABLE}


def is_declarable_name(task: str) -> bool:
    """The server refuses other names. Such a task's own sends still carry its options."""
    return task.isprintable() and len(task.encode()) <= _TASK_NAME_BYTES_MAX


def declared_workflow(name: str, version: object) -> Wire:
    if type(version) is not int or not 1 <= version <= _VERSION_MAX:
        raise invalid_field("version", version, f"an integer from 1 to {_VERSION_MAX}")
    if not is_declarable_name(name):
        raise invalid_field("name", name, f"printable text of at most {_TASK_NAME_BYTES_MAX} bytes for a workflow")
    return {"name": name, "version": version}


def with_declared_options(options: Wire, declared: Iterable[str]) -> Wire:
    """Names the options of a task's job that a retry or a redrive takes from the task's declaration at that time."""
    return options | {"declared_options": sorted(options.keys() & _JOB_OPTIONS & {*declared})}


def without_idle_declared_options(job: Wire) -> Wire:
    """Spares a job without options the field, which an older server refuses."""
    if "declared_options" not in job or not _JOB_OPTIONS.isdisjoint(job):
        return job
    return {name: value for name, value in job.items() if name != "declared_options"}


def send_whole_limits(limits: dict[str, Wire], request: Callable[[dict[str, Wire]], Operation[T]]) -> Operation[T]:
    """Sends null for each concurrency that these limits omit, because the server would otherwise keep it.

    A server up to 0.5.0 refuses those fields. It gets the limits without them, unless one has a concurrency.
    """
    cleared = dict.fromkeys(CONCURRENCY_OPTIONS)
    try:
        return (yield from request({name: cleared | settings for name, settings in limits.items()}))
    except MillpondError as error:
        if error.code != "unknown_field" or (error.field or "").rpartition(".")[2] not in CONCURRENCY_OPTIONS:
            raise
    for name, settings in limits.items():
        for option in filter(settings.get, CONCURRENCY_OPTIONS):
            raise _needs_newer_server(option, f"{option} of the limit {name}")
    return (yield from request(limits))


class Declarations:
    def __init__(self, server: Connection, declared: Declared) -> None:
        self._server = server
        self._queues = declared["queues"]
        self._applied = declared["applied"]
        self._limits = declared["limits"]

    def ensure(self, names: Iterable[str], deadline: float | None = None) -> Operation[None]:
        """Creates those queues that are missing, and changes no other."""
        queues = self._with_linked(names, set())
        results = yield from self._declare("ensure", queues, None, deadline)
        if results is None:
            yield from self._set_up_older_server(queues, [], deadline)
            return
        try:
            yield from self._annotate(result["queue"] for result in results if result["created"])
        except MillpondError as error:
            # A sender's key cannot change a queue. Its worker sets the annotations when it starts.
            if error.code != "credential_scope":
                raise

    def ensure_limit(self, name: str) -> Operation[None]:
        if (yield from self._post({"mode": "ensure"}, [], [name], None)) is None:
            raise _needs_newer_server("limit", f"the limit {name}")

    def may_have_concurrency(self, limit: str) -> Operation[bool]:
        """Returns whether a limit has a concurrency. One that is neither declared here nor readable may have one."""
        try:
            settings = self._limits.get(limit) or (yield from self._server.request("GET", f"/limits/{limit}"))
        except MillpondError:
            return True
        return any(map(settings.get, CONCURRENCY_OPTIONS))

    def apply(self, worker_id: str | None) -> Operation[list[str]]:
        """Returns the server's warnings."""
        queues = self._with_linked(self._applied, set())
        yield from self.ensure(name for name in queues if name not in self._applied)
        for name in self._applied:
            yield from self._keep_retry_limit(name, worker_id)
        results = yield from self._declare("apply", self._applied, worker_id)
        if results is None:
            yield from self._set_up_older_server(queues, self._applied)
            for name in self._limits_of([], with_unused=True):
                raise _needs_newer_server("limit", f"the limit {name}")
            return []
        yield from self._annotate(self._applied)
        return _warnings(results)

    def renew(self, worker_id: str) -> Operation[list[str]]:
        """Replaces what workers that have since stopped have declared."""
        with suppress(MillpondError):
            return _warnings((yield from self._declare("renew", self._applied, worker_id)) or [])
        return []

    def _declare(
        self, mode: str, names: list[str], worker_id: str | None, deadline: float | None = None
    ) -> Operation[list[Wire] | None]:
        """Returns None if the route is missing. That is not remembered, because a proxy's 404 can pass."""
        results: list[Wire] = []
        for start in range(0, len(names), _QUEUES_PER_REQUEST):
            page = names[start : start + _QUEUES_PER_REQUEST]
            limits = self._limits_of(page, with_unused=mode != "ensure")
            response = yield from self._post(given(mode=mode, worker_id=worker_id), page, limits, deadline)
            if response is None:
                return None
            results += response["results"]
        return results

    def _post(self, fields: Wire, queues: list[str], limits: list[str], deadline: float | None) -> Operation[Any]:
        body = fields | {"queues": list(map(self._entry, queues))}
        retry = fields["mode"] != "renew"
        post = functools.partial(
            self._server.request, "POST", "/jobs:declare", idempotent=True, deadline=deadline, retry=retry
        )

        def post_with(settings: dict[str, Wire]) -> Operation[Any]:
            entries = [{"name": name} | each for name, each in settings.items()]
            return self._server.newer_fields.send(body | given(limits=entries or None), post)

        try:
            return (yield from send_whole_limits({name: self._limits[name] for name in limits}, post_with))
        except MillpondError as error:
            if error.status in (404, 405) and error.code != "environment_not_found":
                return None
            verb = "create" if fields["mode"] == "ensure" else "declare"
            if not queues or (error.field or "").startswith("limits["):
                _name_subject(error, f"{verb} the limit", limits)
            else:
                _name_subject(error, f"{verb} the job queue", queues)
            raise

    def _limits_of(self, queues: list[str], *, with_unused: bool) -> list[str]:
        """Leaves out those of the application's other queues, which a narrow key may not reach."""
        own = {self._options(name).get("limit") for name in queues}
        used = {self._options(name).get("limit") for name in self._queues}
        return [name for name in self._limits if name in own or (with_unused and name not in used)]

    def _keep_retry_limit(self, name: str, worker_id: str | None) -> Operation[None]:
        """Django's default is sent as an option, so its first declaration would discard an operator's value."""
        own = self._queues[name]
        default = own.get("defaults", {}).get("retry_limit")
        if default is None or "retry_limit" in self._options(name):
            return
        try:
            queue = yield from self._server.request("GET", f"/jobQueues/{name}")
        except MillpondError as error:
            if error.code != "queue_not_found":
                raise
            return
        kept = {"retry_limit": queue["spec"]["retry_limit"]}
        if kept["retry_limit"] == default or not _has_undeclared_retry_limit(queue):
            return
        # Queued jobs follow a declaration but not a PATCH, so the tasks have the value until the queue has it again.
        interim = own.copy()
        interim["tasks"] = {task: kept | options for task, options in own.get("tasks", {}).items()}
        queues = self._queues | {name: interim}
        declarations = Declarations(self._server, {"queues": queues, "applied": [name], "limits": self._limits})
        if (yield from declarations._declare("apply", [name], worker_id)):
            yield from change_queue(self._server, name, kept)

    def _entry(self, name: str) -> Wire:
        entry: Wire = {"queue": name, **self._queues.get(name, {})}
        defaults = entry.pop("defaults", {})
        if defaults or "options" in entry:
            entry["options"] = defaults | self._options(name, without="annotations")
        if tasks := entry.get("tasks"):
            entry["tasks"] = {task: tasks[task] for task in filter(is_declarable_name, tasks)}
        return entry

    def _options(self, name: str, without: str = "") -> Wire:
        return {key: value for key, value in self._queues.get(name, {}).get("options", {}).items() if key != without}

    def _with_linked(self, names: Iterable[str], seen: set[str]) -> list[str]:
        """Puts the queues that each one refers to before it."""
        ordered: list[str] = []
        for name in names:
            if name not in seen:
                seen.add(name)
                referrers = [self._options(name), *self._queues.get(name, {}).get("tasks", {}).values()]
                ordered += self._with_linked((linked for each in referrers for linked in linked_queues(each)), seen)
                ordered.append(name)
        return ordered

    def _annotate(self, names: Iterable[str]) -> Operation[None]:
        for name in names:
            if "annotations" in (options := self._options(name)):
                yield from change_queue(self._server, name, {"annotations": options["annotations"]})

    def _set_up_older_server(
        self, names: list[str], changed: list[str], deadline: float | None = None
    ) -> Operation[None]:
        for name in names:
            options = self._options(name, without="priority")
            for owner, declared in [(name, options), *self._queues.get(name, {}).get("tasks", {}).items()]:
                for option in filter(declared.get, _NEWER_OPTIONS):
                    raise _needs_newer_server(option, f"{option} of {owner}")
            defaults = self._queues.get(name, {}).get("defaults", {})
            created = yield from create_queue(self._server, name, defaults | options, deadline)
            if not created and name in changed:
                yield from change_queue(self._server, name, options)


def _needs_newer_server(field: str, subject: str) -> MillpondError:
    return MillpondError("unknown_field", f"{subject} needs a newer Millpond server; upgrade it", field=field)


def _has_undeclared_retry_limit(queue: Wire) -> bool:
    stored = queue.get("declaration")
    return stored is None or ("retry_limit" in stored["overrides"] and "retry_limit" not in stored["options"])


def _warnings(results: list[Wire]) -> list[str]:
    return [warning for result in results for warning in result.get("warnings", [])]


def _name_subject(error: MillpondError, action: str, names: list[str]) -> None:
    """Replaces the position of a queue or limit in the request with its name."""
    if error.field and (place := re.match(r"(?:queues|limits)\[(\d+)\]\.(?:options\.)?", error.field)):
        names = [names[int(place[1])]]
        error.field = error.field.removeprefix(place[0])
        error.message = error.message.replace(place[0], "")
    if error.field == "cost":
        error.field, error.message = "default_cost", error.message.replace("cost is", "default_cost is", 1)
    attempted = f"{action} {names[0]}" if len(names) == 1 else f"{action}s"
    error.message = f"cannot {attempted}: {error}"
