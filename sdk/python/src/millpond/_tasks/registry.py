"""What an application declares for its workers. A payload can select among these functions, and no others."""

import functools
import inspect
import itertools
import weakref
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from .._client import Client
from .._context import current_job, task_name
from .._errors import TerminalError, UnknownTaskError, invalid_field
from .._records import Job, Wire, read_job
from .._send import PreparedJob
from .._task import Task
from .discovery import import_task_modules
from .rules import DEFAULT_RULES, TaskRules

registries: "weakref.WeakValueDictionary[int, Registry]" = weakref.WeakValueDictionary()
"""Those of all applications in this process, oldest first."""
_numbers = itertools.count()


def read_payload(data: object) -> tuple[str, list[Any], dict[str, Any]]:
    """Returns a job's task name and arguments."""
    if isinstance(data, dict):
        name, args, kwargs = data.get("task"), data.get("args", []), data.get("kwargs", {})
        if isinstance(name, str) and isinstance(args, list) and isinstance(kwargs, dict):
            return name, args, kwargs
    expected = '{"task": NAME, "args": [...], "kwargs": {...}}'
    raise TerminalError(f"the payload is not of the form {expected}; @app.handler takes other payloads")


class Runner(NamedTuple):
    call: Callable[[Wire], object]
    is_async: bool = False
    rules: TaskRules = DEFAULT_RULES


@dataclass
class Registry:
    client: Client
    tasks: dict[str, Task[..., Any, Any]] = field(default_factory=dict)
    handlers: dict[str, Callable[[Job], object]] = field(default_factory=dict)
    rule_finders: dict[str, Callable[[str], TaskRules]] = field(default_factory=dict)
    """By queue, for a handler that runs tasks of its own: returns their rules, or raises `UnknownTaskError`."""
    undiscovered: list[tuple[str, ...]] = field(default_factory=list)
    """The arguments of each `autodiscover` call that has not been carried out."""
    fetch_options: dict[str, Wire] = field(default_factory=dict)
    schedules: dict[tuple[str, str], Wire] = field(default_factory=dict)
    """The body of each `:schedule` request, by queue and key."""
    lifespans: list[Callable[[], AbstractAsyncContextManager[object]]] = field(default_factory=list)

    def __post_init__(self) -> None:
        registries[next(_numbers)] = self

    @property
    def queues(self) -> list[str]:
        """The queues that a worker takes jobs from by default."""
        scheduled = (queue for queue, _ in self.schedules)
        return sorted({*self.handlers, *(task.queue for task in self.tasks.values()), *scheduled})

    def add_task(self, task: Task[..., Any, Any]) -> None:
        if task.queue in self.handlers:
            raise invalid_field("queue", task.queue, "a queue without a handler")
        # A module registers its tasks twice if it is reloaded, or is both run as a script and imported.
        if (other := self.tasks.get(task.name)) and not _is_same_definition(other.function, task.function):
            raise invalid_field("name", task.name, "a name that no other task has")
        self.tasks[task.name] = task

    def add_handler(self, queue: str, handler: Callable[[Job], object]) -> None:
        if queue in self.queues and not _is_same_definition(self.handlers.get(queue), handler):
            raise invalid_field("queue", queue, "a queue without tasks or another handler")
        self.handlers[queue] = handler

    def add_schedule(self, job: PreparedJob[Any], fields: Wire) -> None:
        schedule = {"key": job.fields["data"]["task"], "job": job.fields} | fields
        if self.schedules.setdefault((job.queue, schedule["key"]), schedule) != schedule:
            raise invalid_field("key", schedule["key"], "a different key for each schedule of a queue")

    def import_tasks(self) -> None:
        while self.undiscovered:
            import_task_modules(self.undiscovered.pop(0))

    def can_run(self, job: Wire) -> bool:
        return job["queue"] in self.handlers or task_name(job) in self.tasks

    def resolve(self, job: Wire) -> Runner:
        if handler := self.handlers.get(job["queue"]):
            find_rules = self.rule_finders.get(job["queue"])
            rules = find_rules(read_payload(job["data"])[0]) if find_rules else DEFAULT_RULES
            return Runner(lambda job: handler(read_job(job)), inspect.iscoroutinefunction(handler), rules)
        name = read_payload(job["data"])[0]
        if name not in self.tasks:
            known = ", ".join(itertools.islice(self.tasks, 20))
            raise UnknownTaskError(f"this worker has no task {name!r}; import its module with the app. It has: {known}")
        task = self.tasks[name]
        return Runner(functools.partial(_call, task), inspect.iscoroutinefunction(task.function), task._rules)


def _call(task: Task[..., Any, Any], job: Wire) -> object:
    args, kwargs = current_job()._arguments(*read_payload(job["data"]))
    return task.function(*args, **kwargs)


def _is_same_definition(first: Any, second: Any) -> bool:
    first, second = inspect.unwrap(first), inspect.unwrap(second)
    # Closures share their code, but not their behaviour.
    top_level = inspect.isfunction(first) and inspect.isfunction(second) and "<" not in first.__qualname__
    return bool(
        top_level and (first.__qualname__, inspect.getfile(first)) == (second.__qualname__, inspect.getfile(second))
    )
