"""Django's tasks with Millpond's options."""

from __future__ import annotations

import dataclasses
import inspect
import sys
from collections.abc import Callable
from typing import Any, TypeVar, Unpack, cast, overload
from uuid import UUID

from .._declarations import declared_workflow
from .._errors import invalid_field
from .._handle import JobHandle
from .._options import ServiceSettings, given, given_names, overridden, to_wire
from .._task_rules import TaskOptions, TaskRules, take_rule_options
from ._api import Task, normalize_json, require_backport

Function = TypeVar("Function", bound=Callable[..., object])

_ATTRIBUTE = "millpond_options"
_WORKFLOW_ATTRIBUTE = "millpond_workflow"
_rules: dict[tuple[object, ...], TaskRules] = {}
defined_tasks: dict[str, MillpondTask] = {}
"""By name, as their decorators have created them."""


def task_options(
    *, on_failure: Task[..., Any] | str | None = None, **options: Unpack[TaskOptions]
) -> Callable[[Function], Function]:
    """Gives a task Millpond's options, which other backends ignore. Put it below `@task`."""

    def attach(function: Function) -> Function:
        if not inspect.isfunction(cast(object, function)):
            raise invalid_field("the task", function, "a function: put @task_options below @task")
        if "priority" in options:
            raise invalid_field("priority", options["priority"], "none here: pass it to @task")
        setattr(function, _ATTRIBUTE, {**options, "on_failure": on_failure})
        return function

    return attach


@overload
def workflow(function: Function, /) -> Function: ...
@overload
def workflow(*, version: int = 1) -> Callable[[Function], Function]: ...
def workflow(function: Any = None, /, *, version: int = 1) -> Any:
    """Makes a task a workflow, as `@app.workflow` does. Put it below `@task`."""

    def attach(function: Function) -> Function:
        if not inspect.isfunction(cast(object, function)):
            raise invalid_field("the workflow", function, "a function: put @workflow below @task")
        name = f"{function.__module__}.{function.__qualname__}"
        setattr(function, _WORKFLOW_ATTRIBUTE, declared_workflow(name, version))
        return function

    return attach if function is None else attach(function)


def workflow_of(task: Task[..., Any]) -> dict[str, Any] | None:
    return getattr(task.func, _WORKFLOW_ATTRIBUTE, None)


@dataclasses.dataclass(frozen=True, kw_only=True, init=False)
class MillpondTask(Task):  # type: ignore[type-arg]
    """A task whose `@task` and `using` also take Millpond's options."""

    job_options: dict[str, Any] = dataclasses.field(compare=False)
    rule_options: dict[str, Any] = dataclasses.field(compare=False)
    given_options: frozenset[str] = dataclasses.field(compare=False)
    """The names of those that come from `using`."""

    def __init__(self, **options: Any) -> None:
        # Old versions of the backport pass this, and they can be installed beside `django.tasks`.
        if "enqueue_on_commit" in options and "django_tasks" in sys.modules:
            require_backport()
        fields = {each.name: options.pop(each.name) for each in dataclasses.fields(self) if each.name in options}
        if is_new := "job_options" not in fields:
            options = getattr(fields["func"], _ATTRIBUTE, {}) | options
        object.__setattr__(self, "rule_options", fields.pop("rule_options", {}) | take_rule_options(options))
        job_options = _job_options(options, fields.get("queue_name", "default"))
        object.__setattr__(self, "job_options", fields.pop("job_options", {}) | job_options)
        object.__setattr__(self, "given_options", fields.pop("given_options", frozenset()))
        Task.__init__(self, **fields)
        if is_new:
            # Refuses a bad option at the definition.
            backend_options = self.get_backend().options
            queue_options = backend_options.get("queue_options", {}).get(self.queue_name, {})
            rules = rules_of(self, backend_options)
            rules.cost.require_limit(
                queue_options, backend_options.get("limits", {}), _remedy("limit", self.queue_name)
            )
            rules.require_breaker(queue_options, _remedy("circuit_breaker", self.queue_name))
            rules.require_policy(queue_options)
            defined_tasks[self.module_path] = self

    def using(self, **options: Any) -> MillpondTask:
        standard = {name: options.pop(name, None) for name in ("priority", "queue_name", "run_after", "backend")}
        task = cast(MillpondTask, Task.using(self, **standard))
        names = self.given_options | given_names(options | given(priority=standard["priority"]))
        return dataclasses.replace(task, job_options=overridden(self.job_options, options), given_options=names)

    def job(self, id: str | UUID) -> JobHandle[Any]:
        """Returns the handle of a job in this task's queue, given the `id` of its result."""
        backend: Any = self.get_backend()
        if not issubclass(backend.task_class, MillpondTask):
            raise invalid_field("backend", self.backend, "the alias of a MillpondBackend")
        return cast("JobHandle[Any]", backend.job(self, id))


def options_of(task: Task[..., Any]) -> tuple[dict[str, Any], dict[str, Any]]:
    """Returns the job options and the others, also of a task that was defined for another backend."""
    if isinstance(task, MillpondTask):
        return task.job_options, task.rule_options
    options = dict(getattr(task.func, _ATTRIBUTE, {}))
    rule_options = take_rule_options(options)
    return _job_options(options, task.queue_name), rule_options


def _remedy(option: str, queue: str) -> str:
    return f'put "queue_options": {{"{queue}": {{"{option}": ...}}}} in the OPTIONS of the backend'


def _job_options(options: dict[str, Any], queue: str) -> dict[str, Any]:
    for option in options.keys() & ServiceSettings.__annotations__:
        raise invalid_field(option, options[option], f"none on a task: {_remedy(option, queue)}")
    on_failure = options.pop("on_failure", None)
    fields = to_wire(options, TaskOptions)
    if on_failure is None:
        return fields
    task = defined_tasks.get(on_failure, on_failure) if isinstance(on_failure, str) else on_failure
    if isinstance(task, str):
        return fields | {"on_failure": queue, "on_failure_task": task}
    if not isinstance(task, Task):
        raise invalid_field("on_failure", task, "a task, or its module path")
    return fields | {"on_failure": task.queue_name, "on_failure_task": task.module_path}


def rules_of(task: Task[..., Any], backend_options: dict[str, Any]) -> TaskRules:
    options = {"typed": backend_options.get("typed", False), "workflow": workflow_of(task)} | options_of(task)[1]
    if (key := (task.func, task.takes_context, repr(options))) not in _rules:
        _rules[key] = TaskRules(task.func, skipped=int(task.takes_context), normalize=_normalize, **options)
    return _rules[key]


def _normalize(value: object) -> object:
    """Leaves a value that Django refuses to the SDK's check, whose error says where it is."""
    try:
        return normalize_json(value)
    except (TypeError, ValueError, RecursionError):
        return value
