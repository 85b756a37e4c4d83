"""A portable task: it has its own queue, and its payload is the bare input, as for a TypeScript task."""

from collections.abc import Callable
from typing import Any, NoReturn, ParamSpec, TypedDict, TypeVar

from ._client import Client
from ._errors import MillpondError, invalid_field, seconds
from ._http.connection import JOBS_PER_REQUEST
from ._options import Duration, JobOptions, JobQueueOptions, JobQueueSettings, to_wire
from ._records import Wire
from ._send import PreparedJob
from ._task import Task
from ._task_rules import SharedQueueTaskOptions, TaskOptions, take_rule_options
from ._wire.names import check_name
from ._wire.typed import require_pydantic, signature_of

P = ParamSpec("P")
R = TypeVar("R")
C = TypeVar("C")

ABSENT: Any = object()

_CONCURRENCY_MAX = 10_000
_FILTERS = ("group_limit", "min_priority", "max_priority", "ignore_groups")


class StubOptions(TaskOptions, JobQueueSettings, total=False):
    """The options of a task's jobs and of its queue."""

    on_failure: "QueueTask[..., Any, Any] | str | None"


class PortableOptions(TypedDict, total=False):
    """The options that need `portable=True`."""

    concurrency: int
    """The most of its jobs that one worker runs at once, from 1 to 10,000. Default: as many as it has slots."""
    timeout: Duration
    """The longest attempt, even if a job's `expire_in` is longer. Default: that."""
    min_priority: int
    """This and the next two select the jobs that a worker takes. Default: all."""
    max_priority: int
    ignore_groups: list[str]


class QueueTaskOptions(SharedQueueTaskOptions, PortableOptions):
    """The options of `@app.task`."""


class QueueTask(Task[P, R, C]):
    """A function of at most one input, or the stub of one that another program runs."""

    def __init__(
        self, client: Client, function: Callable[P, C], name: str, options: Wire, known: type, workflow: Wire
    ) -> None:
        signature = signature_of(function)
        positional = [each for each in signature.parameters.values() if each.kind <= each.VAR_POSITIONAL]
        parameters = [each for each in positional[:1] if each.kind != each.VAR_POSITIONAL]
        if any(each.default is each.empty for each in positional[len(parameters) :]):
            expected = (
                "a function with one positional parameter, or none; make those that a decorator supplies keyword-only"
            )
            raise invalid_field("the task", function, expected)
        hints = [signature.return_annotation, *(each.annotation for each in parameters)]
        has_types = any(hint not in (signature.empty, None, "None", Any) for hint in hints)
        self._batch_size = None if known is StubOptions else options.pop("batch_size", None)
        if is_batch := self._batch_size is not None:
            _check_batch(function, len(parameters), self._batch_size, options)
            has_types = False
        if has_types and "typed" not in options:
            require_pydantic(usage=f"without typed=False, the annotated portable task {name}")
        rules = {"typed": has_types, "is_bare": True, "is_batch": is_batch} | take_rule_options(options) | workflow
        if "timeout" in options:
            options["timeout"] = seconds("timeout", options["timeout"])
            if not options["timeout"]:
                raise invalid_field("timeout", 0, "more than 0 seconds")
        on_failure = options.pop("on_failure", None)
        fields = to_wire(options, known)
        if on_failure is not None:
            fields["on_failure"] = _failure_queue(name, on_failure)
        rules |= _select(fields, "timeout")
        job = _select(fields, *JobOptions.__annotations__)
        super().__init__(client, function, check_name("name", name), name, job, rules)
        if self._rules.has_exact_signature:
            self._rules.check_call(name, [None] * len(parameters), {})
        self._signature = signature.replace(parameters=parameters)
        self._input = parameters[0] if parameters else None
        self._declared = _select(fields, *JobQueueOptions.__annotations__, "priority") | self._rules.cost.declared
        self._is_stub = known is StubOptions
        self._filters = _select(fields, *_FILTERS)
        self._concurrency = limit = fields.get("concurrency")
        if limit is not None and (type(limit) is not int or not 1 <= limit <= _CONCURRENCY_MAX):
            raise invalid_field("concurrency", limit, f"an integer from 1 to {_CONCURRENCY_MAX}")

    def _arguments_for(self, data: object) -> list[object]:
        """JSON cannot tell a missing input from null, so that selects the parameter's default."""
        if self._input is None or (data is None and self._input.default is not self._input.empty):
            return []
        return [data]

    def _prepare(self, args: tuple[object, ...], kwargs: dict[str, object]) -> PreparedJob[R]:
        if self.queue != self.name:
            raise invalid_field("queue", self.queue, f"{self.name!r}, because a portable task has its own")
        if kwargs or len(args) != len(self._signature.parameters):
            try:
                self._signature.bind(*args, **kwargs)
            except TypeError as error:
                raise TypeError(f"{self.name}: {error}") from None
        types = self._rules.types
        payload = types.payload(self.name, [*args, *kwargs.values()], {})
        data = next(iter(payload["args"]), None)
        received = payload | {"args": self._arguments_for(data)}
        cost_max = self._client.cost_max(self.queue)
        options = self._rules.cost.added_to(self._options, received, cost_max, is_declared=not self._is_stub)
        fields = self._marked(options, is_declared=True) | {"data": data}
        return PreparedJob(
            self.queue, fields, types if types.serves_handles else None, None, self._is_stub, self._given
        )


class Decorator:
    """A call without a function or a type looks like a stub of TypeScript, so this explains the difference."""

    def __init__(self, register: Callable[[Any], object]) -> None:
        self._register = register

    def __call__(self, function: object) -> object:
        return self._register(function)

    def __getattr__(self, name: str) -> NoReturn:
        raise AttributeError(
            f"this queue_task() is a decorator, which has no {name}; for a stub, pass input= or result="
        )


def stub_function(name: str, input_type: object, result_type: object, *, is_portable: bool) -> Callable[..., object]:
    """Returns a function with these annotations, which cannot be called."""

    def without_input() -> object:
        raise MillpondError("invalid_state", f"the task {name} is a stub, which another program runs: use enqueue()")

    def with_input(input: object) -> object:
        return without_input()

    def with_any_input(input: object = None) -> object:
        return without_input()

    def with_any_arguments(*args: object, **kwargs: object) -> object:
        return without_input()

    function: Callable[..., object] = without_input if input_type is None else with_input
    if input_type is ABSENT:
        function = with_any_input if is_portable else with_any_arguments
    hints = {"input": input_type, "return": result_type}
    function.__annotations__ = {parameter: hint for parameter, hint in hints.items() if hint is not ABSENT}
    return function


def check_batch_size(size: object) -> None:
    if type(size) is not int or not 1 <= size <= JOBS_PER_REQUEST:
        raise invalid_field("batch_size", size, f"an integer from 1 to {JOBS_PER_REQUEST}")


def _check_batch(function: object, parameter_count: int, size: object, options: Wire) -> None:
    check_batch_size(size)
    if not parameter_count:
        raise invalid_field("the task", function, "a function of a list of jobs, because it has a batch_size")
    for option in filter(options.get, ("typed", "signals", "errors")):
        raise invalid_field(option, options[option], "none with batch_size: its jobs have JSON data and no steps")
    if "concurrency" in options:
        raise invalid_field(
            "concurrency", options["concurrency"], "none with batch_size; concurrency_max limits its jobs"
        )


def _failure_queue(own: str, task: object) -> str:
    name = task.name if isinstance(task, QueueTask) else task
    if not isinstance(name, str) or name == own:
        raise invalid_field("on_failure", task, "another portable task, or its name")
    return check_name("on_failure", name)


def _select(fields: Wire, *names: str) -> Wire:
    return {name: value for name, value in fields.items() if name in names}
