"""What an application declares for its workers. A payload can select among these functions, and no others."""

import functools
import inspect
import itertools
import weakref
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from .._client import Client
from .._context import JobContext, current_job, current_run
from .._declarations import TASKS_PER_QUEUE, Declared, QueueDeclaration, declarable, without_idle_declared_options
from .._errors import TerminalError, UnknownTaskError, invalid_field
from .._operation import arun, run
from .._options import apply_overlap
from .._queue_task import QueueTask
from .._records import Wire, read_job, task_name
from .._send import PreparedJob
from .._task import Task, default_name
from .._task_rules import BATCH_RULES, DEFAULT_RULES, TaskQueueSettings, TaskRules
from .discovery import import_task_modules
from .failure_tasks import warn_of_failure_tasks, warn_of_portable_failure_tasks
from .imports import Registration, is_leftover, note_added, note_duplicate
from .plan import Plan

registries: "weakref.WeakValueDictionary[int, Registry]" = weakref.WeakValueDictionary()
"""Those of all applications in this process, oldest first."""
_numbers = itertools.count()


def read_payload(data: object) -> tuple[str, list[Any], dict[str, Any]]:
    """Returns a job's task name and arguments."""
    if isinstance(data, dict):
        name = data.get("task")
        args = data.get("args", [])
        kwargs = data.get("kwargs", {})
        if isinstance(name, str) and isinstance(args, list) and isinstance(kwargs, dict):
            return name, args, kwargs
    expected = '{"task": NAME, "args": [...], "kwargs": {...}}'
    raise TerminalError(f"the payload is not of the form {expected}; a task with portable=True takes other payloads")


def workflows_field(versions: Mapping[str, int]) -> Wire:
    """Returns the part of a fetch or watch without which the server keeps the started jobs of workflows back."""
    return {"workflows": [{"name": name, "version": each} for name, each in versions.items()]} if versions else {}


class Runner(NamedTuple):
    call: Callable[[Wire], object]
    is_async: bool = False
    rules: TaskRules = DEFAULT_RULES


@dataclass
class Registry:
    client: Client
    number: int = field(default_factory=_numbers.__next__, init=False)
    tasks: dict[str, Task[..., Any, Any]] = field(default_factory=dict)
    handlers: dict[str, Callable[[Any], object]] = field(default_factory=dict)
    async_handlers: set[str] = field(default_factory=set)
    """The queues whose handler is an `async def`."""
    batch_sizes: dict[str, int] = field(default_factory=dict)
    """By queue, for a handler that takes several jobs."""
    rule_finders: dict[str, Callable[[str], TaskRules]] = field(default_factory=dict)
    """By queue, for a handler that runs tasks of its own: returns their rules, or raises `UnknownTaskError`."""
    undiscovered: list[tuple[str, ...]] = field(default_factory=list)
    """The arguments of each `autodiscover` call that has not been carried out."""
    failed_imports: list[tuple[str, ...]] = field(default_factory=list)
    """The same for each that has failed."""
    fetch_options: dict[str, Wire] = field(default_factory=dict)
    schedules: dict[tuple[str, str], Wire] = field(default_factory=dict)
    """The body of each `:schedule` request, by queue and key."""
    lifespans: list[Callable[[], AbstractAsyncContextManager[object]]] = field(default_factory=list)
    queue_tasks: dict[str, QueueTask[..., Any, Any]] = field(default_factory=dict)
    """The portable tasks that have a function."""
    senders: dict[str, Task[..., Any, Any]] = field(default_factory=dict)
    """Every task and stub, under the name with which a step stores its handles."""
    shared_settings: dict[str, Wire] = field(default_factory=dict)
    """By queue, the `TaskQueueSettings` that its tasks have set, and that each must therefore state."""
    workflow_finder: Callable[[], dict[str, int]] = dict
    """Returns the versions of the workflows that a handler runs, such as Django's, by name."""

    def __post_init__(self) -> None:
        registries[self.number] = self

    @property
    def queues(self) -> list[str]:
        """The queues that a worker takes jobs from by default."""
        scheduled = (queue for queue, _ in self.schedules)
        return sorted({*self.handlers, *self.queue_tasks, *(task.queue for task in self.tasks.values()), *scheduled})

    @property
    def workflows(self) -> dict[str, int]:
        """The version of each that is not portable, by name."""
        own = (task._rules.workflow for task in self.tasks.values())
        return {each["name"]: each["version"] for each in own if each} | self.workflow_finder()

    def workflows_in(self, queue: str) -> dict[str, int]:
        """Returns the versions of the workflows whose jobs a queue can hold."""
        if task := self.queue_tasks.get(queue):
            return {queue: task._rules.workflow["version"]} if task._rules.workflow else {}
        # `using(queue=...)` can put a workflow in any queue of tasks.
        return self.workflows if queue not in self.handlers or queue in self.rule_finders else {}

    def failure_fields(self, queue: str, task: object) -> Wire:
        """Returns the settings for a task's `on_failure`. A name that is not registered yet is in the same queue."""
        if task is None:
            return {}
        if isinstance(task, Task) and not isinstance(task, QueueTask):
            return {"on_failure": task.queue, "on_failure_task": task.name}
        if not isinstance(task, str) or (task in self.client.queue_task_options and task not in self.tasks):
            raise invalid_field("on_failure", task, "a task that is not portable, or its name")
        return {"on_failure": self.tasks[task].queue if task in self.tasks else queue, "on_failure_task": task}

    def declare_queue(self, queue: str, options: Wire) -> None:
        for task in (*self.tasks.values(), *self.queue_tasks.values()):
            if task.queue == queue:
                task._rules.require_policy(options)
        shared = self.shared_settings.get(queue, {})
        for option in shared.keys() & options.keys():
            if options[option] != shared[option]:
                raise invalid_field(option, options[option], f"{shared[option]!r}, as the tasks of {queue} have")
            del shared[option]
        self._set_options(queue, options)

    def _set_options(self, queue: str, options: Wire) -> None:
        """The server stores all but the group limit, which is part of each fetch."""
        stored = dict(options)
        if "group_limit" in stored:
            self.fetch_options.setdefault(queue, {})["group_limit"] = stored.pop("group_limit")
        self.client.queue_options.setdefault(queue, {}).update(stored)

    def add_task(self, task: Task[..., Any, Any]) -> None:
        if task.queue in self.handlers or task.queue in self.client.queue_task_options:
            raise invalid_field("queue", task.queue, "a queue without a handler or a portable task")
        if task._options.get("on_failure_task") == task.name:
            raise invalid_field("on_failure", task.name, "another task")
        registration = Registration(self.number, "task", task.name)
        if (other := self.tasks.get(task.name)) and not _may_replace(registration, other.function, task.function):
            raise invalid_field("name", task.name, "a name that no other task has")
        task._rules.require_policy(self.client.queue_options.get(task.queue, {}) | task._queue_settings)
        self._share_settings(task)
        self.tasks[task.name] = task
        note_added(registration)
        self.senders[task.name] = task
        self.client.task_options.setdefault(task.queue, {})[task.name] = (
            declarable(task._options) | task._rules.cost.declared
        )

    def _share_settings(self, task: Task[..., Any, Any]) -> None:
        """These apply to the whole queue, so one task must not impose them on another."""
        queue = task.queue
        declared = self.client.queue_options.get(queue, {}) | self.fetch_options.get(queue, {})
        shared = self.shared_settings.get(queue, {})
        has_others = any(name != task.name for name in self.client.task_options.get(queue, ()))
        added = {}
        for option in TaskQueueSettings.__annotations__:
            current = declared.get(option)
            is_inherited = option in declared and option not in shared
            wanted = task._queue_settings.get(option, current if is_inherited else None)
            if wanted == current or all(each is None or each is False for each in (wanted, current)):
                continue
            if has_others or is_inherited or queue == "default":
                expected = (
                    f"{current!r}, because it applies to every task of the queue {queue}: give {task.name} its own "
                    f"queue=, or set it for all with app.declare_queue({queue!r}, {option}=...) above them"
                )
                raise invalid_field(option, wanted, expected)
            added[option] = wanted
        remedy = f"pass queue= and limit=, or put app.declare_queue({queue!r}, limit=...) above the task"
        task._rules.cost.require_limit(declared | added, self.client.limits, remedy)
        task._rules.require_breaker(declared | added, remedy.replace("limit=", "circuit_breaker="))
        if added:
            self.shared_settings[queue] = shared | added
            self._set_options(queue, added)

    def add_queue_task(self, task: QueueTask[..., Any, Any]) -> None:
        other = self.queue_tasks.get(task.name)
        registration = Registration(self.number, "queue", task.name)
        if task.name in self.queues and not (other and _may_replace(registration, other.function, task.function)):
            raise invalid_field("name", task.name, "the name of a queue without another task or a handler")
        options = self.client.queue_options.get(task.name, {}) | task._declared
        task._rules.cost.require_limit(options, self.client.limits, "pass limit= too")
        task._rules.require_breaker(options, "pass circuit_breaker= too")
        task._rules.require_policy(options)
        self.queue_tasks[task.name] = task
        note_added(registration)
        if task._batch_size:
            self.batch_sizes[task.name] = task._batch_size
        self.senders[f"queue task {task.name}"] = task
        self.client.queue_task_options[task.name] = task._declared

    def add_stub(self, stub: Task[..., Any, Any]) -> None:
        if stub.queue in self.client.queue_task_options:
            raise invalid_field("queue", stub.queue, "a queue without a portable task, or portable=True instead")
        self.senders[f"stub {stub.queue} {stub.name}"] = stub

    def add_portable_stub(self, stub: QueueTask[..., Any, Any]) -> None:
        if stub.name in self.client.task_options or stub.name in self.rule_finders:
            raise invalid_field("name", stub.name, "the name of a queue without other tasks")
        self.senders[f"stub {stub.name}"] = stub
        if stub.name not in self.queue_tasks:
            self.client.queue_task_options[stub.name] = stub._declared

    def add_handler(self, queue: str, handler: Callable[[Any], object]) -> None:
        registration = Registration(self.number, "handler", queue)
        if queue in self.queues and not _may_replace(registration, self.handlers.get(queue), handler):
            raise invalid_field("queue", queue, "a queue without tasks or another handler")
        self.handlers[queue] = handler
        note_added(registration)
        if inspect.iscoroutinefunction(handler):
            self.async_handlers.add(queue)

    def add_batch_handler(self, queue: str, handler: Callable[[Sequence[JobContext]], object], size: int) -> None:
        self.add_handler(queue, handler)
        self.batch_sizes[queue] = size

    def add_schedule(self, job: PreparedJob[Any], fields: Wire) -> None:
        own = {"key": job._task or job.queue, "job": without_idle_declared_options(job.fields)}
        schedule = apply_overlap(own | fields)
        if self.schedules.setdefault((job.queue, schedule["key"]), schedule) != schedule:
            raise invalid_field("key", schedule["key"], "a different key for each schedule of a queue")

    def import_tasks(self) -> None:
        """Raises each error once, because a test's drain imports the tasks of every application in the process."""
        while self.undiscovered:
            packages = self.undiscovered.pop(0)
            try:
                import_task_modules(packages)
            except BaseException:
                self.failed_imports.append(packages)
                raise

    def import_all_tasks(self) -> None:
        """Also repeats the imports that have failed, so that a process which goes on never has only some tasks."""
        self.undiscovered[:0] = self.failed_imports
        self.failed_imports.clear()
        self.import_tasks()

    def plan(self, selected: Sequence[str]) -> Plan:
        """Takes the queues of `--queues`, if any."""
        queues = list(dict.fromkeys(selected)) or self.queues
        return {
            "queues": queues,
            "default_queues": self.queues,
            "undeclared": sorted({*queues} - {*self.queues, *self.client.queue_options}),
            "fetch_options": {name: self.fetch_fields(name) for name in queues},
            "batch_sizes": self.batch_sizes,
            "concurrency": {name: task._concurrency for name, task in self.queue_tasks.items() if task._concurrency},
            "schedules": [
                {"queue": queue} | schedule | {"job": self.client.coder.encode_job(schedule["job"])}
                for (queue, _), schedule in self.schedules.items()
            ],
            "declarations": self.declared(queues, also=list(self.client.queue_options)),
        }

    def fetch_fields(self, queue: str) -> Wire:
        """Returns the filters with which a worker takes the queue's jobs."""
        task = self.queue_tasks.get(queue)
        workflows = workflows_field(self.workflows_in(queue))
        return self.fetch_options.get(queue, {}) | (task._filters if task else {}) | workflows

    def declared(self, worked: Sequence[str], also: Sequence[str] = ()) -> Declared:
        """Returns what a worker of these queues declares. It applies the queues in `also` without working them."""
        client = self.client
        own = {*worked, *self.queues}
        tasks = client.task_options | client.task_finder()
        warn_of_failure_tasks(tasks, self._find_rules)
        warn_of_portable_failure_tasks(client.queue_task_options, {name for each in tasks.values() for name in each})
        queues = {name: client.declaration(name) for name in (*client.queue_options, *client.queue_task_options)}
        # Declaring no options for another program's queue would remove that program's.
        applied = list(dict.fromkeys([*(name for name in also if name in own or client.queue_options[name]), *worked]))
        for name in applied:
            queues[name] = self._declaration(name, tasks, is_own=name in own)
        return {"queues": queues, "applied": applied, "limits": client.limits}

    def _find_rules(self, queue: str, name: str) -> TaskRules | None:
        if find := self.rule_finders.get(queue):
            with suppress(UnknownTaskError):
                return find(name)
        return self.tasks[name]._rules if name in self.tasks else None

    def _declaration(self, queue: str, tasks: dict[str, dict[str, Wire]], *, is_own: bool) -> QueueDeclaration:
        client = self.client
        declaration = client.declaration(queue)
        if queue in self.queue_tasks:
            if self.workflows_in(queue):
                declaration["workflows"] = [queue]
            return declaration
        if queue in client.queue_task_options:
            # A stub's options are only for creating the queue.
            declaration = {"options": client.queue_options[queue]} if queue in client.queue_options else {}
        if not is_own:
            return declaration | {"keep_defaults": True, "defaults": {}}
        if (handler := self.handlers.get(queue)) and queue not in self.rule_finders:
            name = default_name(handler if hasattr(handler, "__qualname__") else type(handler))
            return declaration | {"keep_defaults": True, "tasks": {name: {}}, "handler": name}
        # A queue that only `using` names can hold any task.
        named = tasks.get(queue) or {name: options for each in tasks.values() for name, options in each.items()}
        with_options_first = sorted(named.items(), key=lambda item: not item[1])
        declaration["tasks"] = dict(with_options_first[:TASKS_PER_QUEUE])
        if named and not tasks.get(queue):
            declaration["unlisted"] = True
        if workflows := sorted(declaration["tasks"].keys() & self.workflows.keys()):
            declaration["workflows"] = workflows
        return declaration

    def has_dead_letters_in(self, queue: str) -> bool:
        """Returns whether a task has this queue as its `dead_letter`, so that the queue cannot run tasks."""
        tasks = self.client.task_options | self.client.task_finder()
        return any(options.get("dead_letter") == queue for each in tasks.values() for options in each.values())

    def task_of(self, job: Wire) -> str | None:
        return job["queue"] if job["queue"] in self.queue_tasks else task_name(job)

    def can_run(self, job: Wire) -> bool:
        return job["queue"] in self.handlers or job["queue"] in self.queue_tasks or self.has_task_of(job)

    def has_task_of(self, job: Wire) -> bool:
        return (task_name(job) or task_name(self.client.coder.lenient.decode_job(job))) in self.tasks

    def resolve(self, job: Wire) -> Runner:
        if owner := self.queue_tasks.get(job["queue"]):
            call = functools.partial(_call_with_jobs if owner._batch_size else _call_with_input, owner)
            return Runner(call, owner._is_async, owner._rules)
        if handler := self.handlers.get(job["queue"]):
            is_async = job["queue"] in self.async_handlers
            if job["queue"] in self.batch_sizes:
                return Runner(lambda _: handler(current_job().jobs), is_async, BATCH_RULES)
            find_rules = self.rule_finders.get(job["queue"])
            rules = find_rules(read_payload(job["data"])[0]) if find_rules else DEFAULT_RULES
            return Runner(lambda job: handler(read_job(job)), is_async, rules)
        name = read_payload(job["data"])[0]
        if name not in self.tasks:
            known = ", ".join(itertools.islice(self.tasks, 20))
            raise UnknownTaskError(f"this worker has no task {name!r}; import its module with the app. It has: {known}")
        task = self.tasks[name]
        return Runner(functools.partial(_call, task), task._is_async, task._rules)


def _call(task: Task[..., Any, Any], job: Wire) -> object:
    args, kwargs = current_run().arguments(*read_payload(job["data"]))
    return _start(task, args, kwargs)


def _call_with_input(task: QueueTask[..., Any, Any], job: Wire) -> object:
    args, _ = current_run().arguments(task.name, task._arguments_for(job["data"]), {})
    return _start(task, args, {})


def _call_with_jobs(task: QueueTask[..., Any, Any], _: Wire) -> object:
    return task.function(current_job().jobs)


def _start(task: Task[..., Any, Any], args: list[Any], kwargs: dict[str, Any]) -> object:
    task_run = current_run()

    async def after_saving() -> object:
        await arun(task_run.save_input())
        return await task.function(*args, **kwargs)

    if task._is_async and task_run.saves_input_first:
        return after_saving()
    run(task_run.save_input())
    task_run.note_begin()
    return task.function(*args, **kwargs)


def _may_replace(registration: Registration, old: object, new: object) -> bool:
    """A module registers its tasks twice if it is reloaded, is both run as a script and imported, or has failed."""
    # The leftovers include those of nested imports that have succeeded.
    is_same_module = getattr(old, "__module__", None) == getattr(new, "__module__", None)
    if _is_same_definition(old, new) or (is_leftover(registration) and is_same_module):
        return True
    note_duplicate(registration)
    return False


def _is_same_definition(first: Any, second: Any) -> bool:
    first = inspect.unwrap(first)
    second = inspect.unwrap(second)
    if not (inspect.isfunction(first) and inspect.isfunction(second)):
        return False
    if (first.__qualname__, inspect.getfile(first)) != (second.__qualname__, inspect.getfile(second)):
        return False
    # The closures of one import share their code, but not their behaviour.
    is_imported_again = first.__module__ == second.__module__ and first.__globals__ is not second.__globals__
    return "<" not in first.__qualname__ or is_imported_again
