"""Turns the arguments of `@app.task`, `@app.workflow` and `app.stub` into registered tasks and schedules."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeAlias

from .._errors import invalid_field
from .._options import JobQueueSettings, schedule_fields, to_wire
from .._queue_task import ABSENT, PortableOptions, QueueTask, QueueTaskOptions, StubOptions, stub_function
from .._records import Wire
from .._task import Task
from .._task_rules import SenderOptions, SharedQueueTaskOptions, TaskOptions, take_rule_options
from .._wire.names import check_name
from .._wire.typed import require_pydantic
from .registry import Registry

AnyTask: TypeAlias = Task[..., Any, Any]
Register: TypeAlias = Callable[[Callable[..., Any]], AnyTask]


class SharedStubOptions(SenderOptions, total=False):
    """The options of a stub that is not portable."""

    on_failure: AnyTask | str | None


class PortableStubOptions(SenderOptions, JobQueueSettings, total=False):
    """The options of a portable stub's jobs, and of a queue that it creates."""

    on_failure: QueueTask[..., Any, Any] | str | None


_WORKER_OPTIONS = (
    TaskOptions.__annotations__.keys() - SenderOptions.__annotations__.keys()
    # `to_wire` has a better hint for `timeout`.
    | {*PortableOptions.__annotations__, "group_limit", "batch_size"} - {"timeout"}
)


class _Unstated(str):
    """A default that can be told from the same text as an argument."""

    __slots__ = ()


DEFAULT_QUEUE: str = _Unstated("default")


def task_decorator(
    registry: Registry, name: str | None, queue: str, options: Wire, *, typed: bool, workflow: Wire
) -> Register:
    """`options` includes `portable`, `batch_size`, `schedule` and `on_failure`. `workflow` is empty, or has the `version`."""
    schedule = options.pop("schedule", None)
    is_portable = options.pop("portable")
    _check_portable(is_portable, queue)
    if options.get("batch_size") is None:
        options.pop("batch_size", None)
    elif workflow:
        raise invalid_field("batch_size", options["batch_size"], "none in a workflow, which runs one job")
    if is_portable:
        add = _portable_decorator(registry, name, options, workflow)
    else:
        add = _shared_decorator(registry, name, _plain(queue), options, {"typed": typed} | workflow)

    def register(function: Callable[..., Any]) -> AnyTask:
        task = add(function)
        if schedule is not None:
            for each in schedule if isinstance(schedule, list | tuple) else [schedule]:
                _add_schedule(registry, task, each)
        return task

    return register


def refuse_worker_options(options: Wire) -> None:
    for option in filter(_WORKER_OPTIONS.__contains__, options):
        expected = "none on a stub, because only a worker applies it: set it on the task in the service that runs it"
        raise invalid_field(option, options[option], expected)


def declare_stub(
    registry: Registry, name: str, queue: str, portable: bool, input: object, result: object, options: Wire
) -> AnyTask:
    _check_portable(portable, queue)
    if not isinstance(name, str):
        raise invalid_field("name", name, "the name of another service's task")
    function = stub_function(name, input, result, is_portable=portable)
    if portable:
        own: QueueTask[..., Any, Any] = QueueTask(registry.client, function, name, options, StubOptions, {})
        registry.add_portable_stub(own)
        return own
    has_types = any(hint not in (ABSENT, None, Any) for hint in (input, result))
    if has_types and "typed" not in options:
        require_pydantic(usage=f"the stub {name} with types")
    rules = {"typed": has_types} | take_rule_options(options)
    queue = _plain(queue)
    failure = registry.failure_fields(queue, options.pop("on_failure", None))
    stub: AnyTask = Task(registry.client, function, name, queue, to_wire(options, TaskOptions) | failure, rules)
    stub._is_stub = True
    registry.add_stub(stub)
    return stub


def schedule_task(
    registry: Registry, task: AnyTask, fields: Wire, args: Sequence[object], kwargs: Mapping[str, object] | None
) -> None:
    if task._is_stub and task.queue not in registry.queue_tasks:
        raise invalid_field("the periodic task", task.name, "a task with a function, not a stub")
    registry.add_schedule(task.prepare(*args, **kwargs or {}), fields)


def _plain(queue: str) -> str:
    """Returns the text of a `str` subclass. `str()` would turn None or an enum member into another valid name."""
    return str.__str__(check_name("queue", queue))


def _check_portable(portable: object, queue: str) -> None:
    if not isinstance(portable, bool):
        raise invalid_field("portable", portable, "True or False")
    if portable and queue is not DEFAULT_QUEUE:
        raise invalid_field("queue", queue, "none with portable=True, where the task's name is also its queue")


def _portable_decorator(registry: Registry, name: str | None, options: Wire, workflow: Wire) -> Register:
    def add(function: Callable[..., Any]) -> AnyTask:
        queue = getattr(function, "__name__", "") if name is None else name
        task: QueueTask[..., Any, Any] = QueueTask(
            registry.client, function, queue, dict(options), QueueTaskOptions, workflow
        )
        registry.add_queue_task(task)
        return task

    return add


def _shared_decorator(registry: Registry, name: str | None, queue: str, options: Wire, rules: Wire) -> Register:
    # `to_wire` has a better hint for `timeout`.
    for option in options.keys() & {*PortableOptions.__annotations__, "batch_size"} - {"timeout"}:
        raise invalid_field(option, options[option], "none without portable=True, which gives the task its own queue")
    on_failure = options.pop("on_failure", None)
    rules = rules | take_rule_options(options)
    fields = to_wire(options, SharedQueueTaskOptions) | registry.failure_fields(queue, on_failure)

    def add(function: Callable[..., Any]) -> AnyTask:
        task: AnyTask = Task(registry.client, function, name, queue, fields, rules)
        registry.add_task(task)
        return task

    return add


def _add_schedule(registry: Registry, task: AnyTask, schedule: Any) -> None:
    options: Any = dict(schedule) if isinstance(schedule, Mapping) else {"expression": schedule}
    if "input" in options:
        if options.keys() & {"args", "kwargs"}:
            raise invalid_field("input", options["input"], "none with args or kwargs")
        options["args"] = [options.pop("input")]
    args = options.pop("args", ())
    kwargs = options.pop("kwargs", {})
    if not isinstance(args, list | tuple):
        raise invalid_field("args", args, "a list of the task's arguments")
    if not isinstance(kwargs, Mapping):
        raise invalid_field("kwargs", kwargs, "a dict of the task's arguments")
    if isinstance(task, QueueTask):
        _check_input(task, schedule, args, kwargs)
    schedule_task(registry, task, schedule_fields(options.pop("expression", None), options), args, kwargs)


def _check_input(
    task: QueueTask[..., Any, Any], schedule: object, args: Sequence[object], kwargs: Mapping[str, object]
) -> None:
    try:
        task._signature.bind(*args, **kwargs)
    except TypeError:
        expected = (
            f'{{"expression": ..., "input": ...}}, because the task {task.name} needs an input'
            if task._input
            else f"no input, because the task {task.name} takes none"
        )
        raise invalid_field("schedule", schedule, expected) from None
