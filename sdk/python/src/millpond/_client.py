"""What all handles of one application share: its server, its hooks, and the options of the job queues that it creates."""

import inspect
import os
import re
import warnings
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, ClassVar, Literal, TypeAlias, get_args

from ._attached import AttachedServer, on_database, on_directory
from ._codec import PLAIN, Coder
from ._declarations import TASKS_PER_QUEUE, Declarations, QueueDeclaration, linked_queues
from ._deferred import Transaction
from ._errors import MillpondError, invalid_field
from ._http.connection import Connection
from ._http.read_only import is_read_only
from ._middleware import Layer
from ._operation import Operation
from ._queue_setup import QUEUE_DEFAULTS, change_queue, create_queue
from ._records import Wire
from ._shared_keys import SharedKeys
from ._stores.memory_stream import MemoryStream
from ._stores.steps import InlineSteps

EventName: TypeAlias = Literal["started", "completed", "retried", "failed"]

DEFAULT_SCHEMA = "millpond"
_DEFAULT_URL = "http://127.0.0.1:8400"


def select_server(
    url: str | None,
    data_dir: str | os.PathLike[str] | None,
    database: str | Mapping[str, object] | None,
    schema: str,
    password: Callable[[], str] | None,
) -> str | AttachedServer:
    if password is not None:
        _check_password_function(password, has_database=database is not None)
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
        return on_database(database, schema, password)
    return _DEFAULT_URL if data_dir is None else on_directory(data_dir)


def _check_password_function(password: object, *, has_database: bool) -> None:
    # The value is left out because it can be the password itself.
    if not callable(password) or inspect.iscoroutinefunction(password):
        actual = "an async function" if callable(password) else f"a {type(password).__name__}"
        message = f"database_password is {actual}, expected a def that returns the password"
        raise MillpondError("invalid_field", message, field="database_password")
    if not has_database:
        message = "database_password is set without database, the only option that it applies to"
        raise MillpondError("invalid_field", message, field="database_password")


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
    """In inline mode, runs the jobs at these paths, or what follows their cancellation."""
    inline_steps: dict[str, InlineSteps] = field(default_factory=dict)
    """By job ID."""
    inline_streams: dict[str, MemoryStream] = field(default_factory=dict)
    """By job ID."""
    inline_callers: dict[str, Wire] = field(default_factory=dict)
    """By job ID, its `caller`."""
    inline_awaiting: dict[str, set[tuple[str, str]]] = field(default_factory=dict)
    """By job ID, the queue and ID of each job whose call waits for it."""
    queue_task_options: dict[str, Wire] = field(default_factory=dict)
    """What each portable task or stub declares."""
    task_options: dict[str, dict[str, Wire]] = field(default_factory=dict)
    """What the other tasks declare, by queue and name."""
    sent_tasks: dict[str, str] = field(default_factory=dict)
    """By queue, the name of a task that has prepared a job for it."""
    task_finder: Callable[[], dict[str, dict[str, Wire]]] = dict
    """Returns the same for the tasks that a handler runs, such as Django's."""
    on_immediate_send: Callable[[str], None] | None = None
    """Called with a name for the jobs that are sent without a connection, so that Django can warn inside `atomic()`."""
    find_transaction: "Callable[[], Transaction | None] | None" = None
    """Returns Django's open `atomic()` block, if its tasks wait for that."""
    shared_keys: SharedKeys = field(default_factory=SharedKeys)
    own_coder: Coder = PLAIN
    limits: dict[str, Wire] = field(default_factory=dict)
    """The settings of each declared limit."""

    @property
    def connection(self) -> Connection:
        return Client.test_server or self.own

    @property
    def coder(self) -> Coder:
        """A unit test stores nothing, so it encodes nothing."""
        return PLAIN if Client.test_server and Client.test_server.is_recorder else self.own_coder

    @property
    def middleware(self) -> Hooks:
        """A unit test sees what the task itself receives, sends and returns, so it runs none."""
        return Hooks() if self.connection.is_recorder else self.hooks

    @property
    def is_inline(self) -> bool:
        return self.inline is not None and not Client.test_server

    def note_send(self, subject: str, connection: object) -> None:
        """Tests and inline mode send at once even with a connection."""
        if self.on_immediate_send and connection is None and not (self.inline or Client.test_server or is_read_only()):
            self.on_immediate_send(subject)

    def note_task(self, queue: str, name: str) -> None:
        self.sent_tasks.setdefault(queue, name)

    def open_transaction(self) -> Transaction | None:
        """Returns the transaction that the jobs of Django's tasks and of stubs follow without a `connection`."""
        if not self.find_transaction or self.is_inline or self.connection.is_recorder or is_read_only():
            return None
        return self.find_transaction()

    def run_inline(self, jobs: Iterable[tuple[str, str]]) -> Operation[None]:
        """In inline mode, runs the jobs with these queues and IDs. A test server leaves them for its `drain`."""
        if self.inline and not Client.test_server and not is_read_only():
            yield from self.inline(f"/jobQueues/{queue}/jobs/{id}" for queue, id in jobs)

    @property
    def _own_defaults(self) -> Wire:
        limit = self.queue_defaults["retry_limit"]
        return {} if limit == QUEUE_DEFAULTS["retry_limit"] else {"retry_limit": limit}

    def declaration(self, name: str) -> QueueDeclaration:
        """Returns what a sender creates a queue with."""
        if name in self.queue_task_options:
            return {"options": self.queue_options.get(name, {}) | self.queue_task_options[name]}
        declaration: QueueDeclaration = {"defaults": self._own_defaults}
        if name in self.queue_options:
            declaration["options"] = self.queue_options[name]
        if self.is_inline:
            # No worker will declare them.
            declaration["tasks"] = self.task_options.get(name, {})
        return declaration

    def create_queues(self, names: Iterable[str], deadline: float | None = None) -> Operation[None]:
        """Creates those job queues that are missing, with their declared options."""
        wanted = list(names)
        queues = {name: self.declaration(name) for name in (*wanted, *self.queue_options, *self.queue_task_options)}
        known = self.task_options | self.task_finder()
        for name, declaration in queues.items():
            if not declaration.get("tasks") and (tasks := self._first_tasks(name, known.get(name, {}))):
                declaration["tasks"] = tasks
        return self._declarations(queues).ensure(wanted, deadline)

    def _first_tasks(self, queue: str, tasks: dict[str, Wire]) -> dict[str, Wire]:
        """Returns what the server must know about the jobs that arrive before a worker.

        That is the default costs, which sends leave out, and that the queue has tasks, which each get their own throttle.
        """
        has_limit = self.queue_options.get(queue, {}).get("limit")
        costs = [(name, {"cost": own["cost"]}) for name, own in tasks.items() if has_limit and "cost" in own]
        any_task = next(iter(tasks), self.sent_tasks.get(queue))
        return dict(costs[:TASKS_PER_QUEUE]) or ({any_task: {}} if any_task else {})

    def cost_max(self, queue: str) -> float:
        """Returns the `max` of the queue's limit if it is declared here, or else infinity."""
        options = self.queue_options.get(queue, {}) | self.queue_task_options.get(queue, {})
        return float(self.limits.get(options.get("limit", ""), {}).get("max", "inf"))

    def create_limit(self, name: str) -> Operation[None]:
        """Creates a limit if it is declared here and missing."""
        if name in self.limits:
            yield from self._declarations({}).ensure_limit(name)

    def _declarations(self, queues: dict[str, QueueDeclaration]) -> Declarations:
        return Declarations(self.connection, {"queues": queues, "applied": [], "limits": self.limits})

    def ensure_queue(self, name: str, options: Wire) -> Operation[Wire]:
        """Creates a job queue, or applies the options to the existing one."""
        yield from self.create_queues(linked for linked in linked_queues(options) if linked != name)
        if limit := options.get("limit"):
            yield from self.create_limit(limit)
        created = yield from create_queue(self.connection, name, self._own_defaults | options)
        return created or (yield from change_queue(self.connection, name, options))
