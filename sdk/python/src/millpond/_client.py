"""What all handles of one application share: its server, its hooks, and the options of the job queues that it creates."""

import os
import re
import warnings
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, ClassVar, Literal, TypeAlias, get_args

from ._attached import AttachedServer, on_database, on_directory
from ._errors import MillpondError, invalid_field
from ._http.connection import Connection
from ._middleware import Layer
from ._operation import Operation
from ._records import Wire
from ._steps.store import InlineSteps
from ._wire.names import check_name

EventName: TypeAlias = Literal["completed", "retried", "failed"]

DEFAULT_SCHEMA = "millpond"
_DEFAULT_URL = "http://127.0.0.1:8400"
QUEUE_DEFAULTS = {
    "retry_limit": 3,
    "retry_delay": "1s",
    "retry_backoff": True,
    "retry_delay_max": "1h",
    "heartbeat": "30s",
}


def select_server(
    url: str | None, data_dir: str | os.PathLike[str] | None, database: str | Mapping[str, object] | None, schema: str
) -> str | AttachedServer:
    if data_dir is not None and database is not None:
        raise MillpondError("invalid_field", "data_dir and database are both set: pass only one", field="data_dir")
    if not re.fullmatch(r"[\w-]{1,63}", schema, re.ASCII):
        raise invalid_field("database_schema", schema, "1 to 63 letters, digits, _ and -")
    if url is not None:
        return str(url)
    if url := os.environ.get("MILLPOND_URL"):
        if data_dir is not None or database is not None:
            # A test could otherwise write to production unnoticed.
            option = "data_dir" if database is None else "database"
            message = f"{option} is not used, because MILLPOND_URL selects a running server"
            warnings.warn(f"{message}. Unset it, or pass it as url to silence this warning.", stacklevel=3)
        return url
    if database is not None:
        return on_database(database, schema)
    return _DEFAULT_URL if data_dir is None else on_directory(data_dir)


def linked_queues(options: Wire) -> list[str]:
    """Returns the queues that receive copies of jobs with these options."""
    return [check_name(name, options[name]) for name in ("dead_letter", "on_complete") if options.get(name)]


class Hooks:
    """An application's middleware, outermost first, and its listeners."""

    def __init__(self) -> None:
        self.send: list[Layer[Any]] = []
        self.attempt: list[Layer[Any]] = []
        self.listeners: dict[str, list[Callable[[Any], Any]]] = {name: [] for name in get_args(EventName)}


@dataclass
class Client:
    test_server: ClassVar[Connection | None] = None
    """While set, every client uses it, so that a test cannot reach the application's real store."""

    own: Connection
    tracing: bool
    queue_options: dict[str, Wire] = field(default_factory=dict)
    queue_defaults: Wire = field(default_factory=lambda: dict(QUEUE_DEFAULTS))
    hooks: Hooks = field(default_factory=Hooks)
    inline: Callable[[Iterable[str]], Operation[None]] | None = None
    """In inline mode, runs the jobs at these paths."""
    inline_steps: dict[str, InlineSteps] = field(default_factory=dict)
    """By job ID."""

    @property
    def connection(self) -> Connection:
        return Client.test_server or self.own

    @property
    def is_inline(self) -> bool:
        return self.inline is not None and not Client.test_server

    def run_inline(self, jobs: Iterable[tuple[str, str]]) -> Operation[None]:
        """In inline mode, runs the jobs with these queues and IDs. A test server leaves them for its `drain`."""
        if self.inline and not Client.test_server:
            yield from self.inline(f"/jobQueues/{queue}/jobs/{id}" for queue, id in jobs)

    def create_queues(
        self, names: Iterable[str], deadline: float | None = None, referrers: tuple[str, ...] = ()
    ) -> Operation[None]:
        """Creates those job queues that are missing, with their declared options."""
        for name in dict.fromkeys(names):
            if name not in referrers:
                yield from self._create_queue(name, self.queue_options.get(name, {}), deadline, referrers)

    def ensure_queue(self, name: str, options: Wire) -> Operation[Wire]:
        """Creates a job queue, or applies the options to the existing one."""
        queue = yield from self._create_queue(name, options, None, ())
        if queue:
            return queue
        changes = dict(options)
        for option, noun in (("policy", "policy"), ("fair", "fairness")):
            if (wanted := changes.pop(option, None)) is not None:
                actual = (yield from self.connection.request("GET", f"/jobQueues/{name}"))["spec"].get(option, False)
                if actual != wanted:
                    raise invalid_field(option, wanted, f"{actual!r}: the {noun} of the queue {name} cannot change")
        return dict((yield from self.connection.request("PATCH", f"/jobQueues/{name}", changes, idempotent=True)))

    def _create_queue(
        self, name: str, options: Wire, deadline: float | None, referrers: tuple[str, ...]
    ) -> Operation[Wire | None]:
        yield from self.create_queues(linked_queues(options), deadline, (*referrers, name))
        body = self.queue_defaults | options
        try:
            queue: Wire = yield from self.connection.request(
                "POST", "/jobQueues", body, query={"queue_id": name}, idempotent=True, deadline=deadline
            )
        except MillpondError as error:
            if error.code == "queue_already_exists":
                return None
            error.message = f"cannot create the job queue {name}: {error}"
            raise
        return queue
