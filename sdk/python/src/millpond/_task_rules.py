"""The options of a task that its code applies, and that its jobs do not store."""

from collections.abc import Callable, Mapping, Sequence
from types import FunctionType, MethodType
from typing import Any, TypeAlias

from ._codec import Coder
from ._errors import CodecError, RetryAfterError, TaskTimeout, TerminalError, chosen_outcome, invalid_field
from ._options import GroupLimit, QueueSettings, SendOptions
from ._records import Wire
from ._task_cost import TaskCost
from ._wire.json import encode
from ._wire.typed import Types, signature_of

ExceptionTypes: TypeAlias = type[BaseException] | Sequence[type[BaseException]]

_OUTPUT_BYTES_MAX = 1 << 20


class SenderOptions(SendOptions, total=False):
    """The options of a task that also apply to its stubs."""

    typed: bool
    """Converts the arguments and the result by their annotations. Default: the application's setting."""
    signals: Mapping[str, object]
    """The only signals of the task, each with the type of its data, or None for any JSON. Default: any signal."""
    cost: Callable[..., float]
    """Returns a job's cost from the task's arguments. Default: `default_cost`.

    The sender calls it before middleware, and rounds up. In `using`, `send` and `declare_queue`, `cost` is an integer.
    """
    default_cost: int
    """The cost of a job that is sent without one, as by name. Default: the queue's, or 1.

    Like `cost`, it needs a limit, except on a stub.
    """


class TaskOptions(SenderOptions, total=False):
    retry_on: ExceptionTypes
    """Retries only these exceptions. Default: all.

    An exception group also matches by its members, and a timeout matches `TaskTimeout` and `Exception`. Neither this nor
    `no_retry_on` applies to a crashed process.
    """
    no_retry_on: ExceptionTypes
    """Never retries these exceptions, even if they match `retry_on`."""
    outage_on: ExceptionTypes
    """The only exceptions that count for the queue's circuit breaker. Default: any that several jobs raise in a row.

    They use no retry, even while the breaker is closed, for up to its `max_open`. They match as for `retry_on`.
    """
    errors: ExceptionTypes
    """Classes for the stored errors of steps, if they are imported late or have moved. Loaded ones need no entry.

    In a workflow, an error whose class cannot be found by its name, as with boto3, arrives as its nearest base here.
    """
    log_failures: bool
    """Whether the exception of each failed attempt is logged. Default: true."""


class TaskQueueSettings(QueueSettings, total=False):
    """The options with which a task configures its queue."""

    group_limit: int | GroupLimit
    """The most active jobs of one group, across all workers."""


class SharedQueueTaskOptions(TaskOptions, TaskQueueSettings):
    """The options of a task that is not portable."""


def take_rule_options(options: Any) -> dict[str, Any]:
    """Removes and returns the options that are not job options."""
    names = (name for name in TaskOptions.__annotations__ if name not in SendOptions.__annotations__)
    return {name: options.pop(name) for name in names if name in options}


class TaskRules:
    workflow: Wire | None = None
    """For a workflow, its `name` and `version`."""

    def __init__(
        self,
        function: Callable[..., object],
        *,
        skipped: int = 0,
        normalize: Callable[[object], object] = lambda value: value,
        is_bare: bool = False,
        is_batch: bool = False,
        typed: bool = False,
        retry_on: ExceptionTypes = BaseException,
        no_retry_on: ExceptionTypes = (),
        outage_on: ExceptionTypes | None = None,
        errors: ExceptionTypes = (),
        signals: Mapping[str, object] | None = None,
        log_failures: bool = True,
        timeout: float | None = None,
        cost: Callable[..., float] | None = None,
        default_cost: int | None = None,
        workflow: Wire | None = None,
    ) -> None:
        self.workflow = workflow
        if not isinstance(log_failures, bool):
            raise invalid_field("log_failures", log_failures, "True or False")
        self.logs_failures = log_failures
        self.timeout = timeout
        self.is_typed = typed
        self.is_bare = is_bare
        """Whether the payload is the only argument, as in a portable task."""
        self.is_batch = is_batch
        """Whether one call takes several jobs, as in a batch handler."""
        self.types = Types(function, typed, skipped, normalize, signals, is_bare)
        self.cost = TaskCost(cost, default_cost, self.types)
        # A decorator can supply arguments itself, so only its own signature says which calls are valid.
        self._accepted = signature_of(function, follow_wrapped=False)
        self.has_exact_signature = _has_exact_signature(function)
        self._supplied = (None,) * skipped
        self._last_valid_call: tuple[object, ...] = ()
        self.errors = _exception_types("errors", errors)
        self._retry_on = _exception_types("retry_on", retry_on)
        self._no_retry_on = _exception_types("no_retry_on", no_retry_on)
        self._outage_on = None if outage_on is None else _exception_types("outage_on", outage_on)
        self.module = getattr(function, "__module__", None)
        self.retries_timeout = self.retries(TaskTimeout())
        self.timeout_is_outage = self.is_outage(TaskTimeout())

    @property
    def is_workflow(self) -> bool:
        return self.workflow is not None

    def require_policy(self, queue_options: Mapping[str, object]) -> None:
        if self.workflow and (policy := queue_options.get("policy")) in ("short", "stately"):
            expected = (
                f"another for the workflow {self.workflow['name']}, because a newer job could take the place of one "
                "that waits to retry a step: use exclusive or singleton, or give the workflow its own queue"
            )
            raise invalid_field("policy", policy, expected)

    def require_breaker(self, queue_options: Mapping[str, object], remedy: str) -> None:
        if self._outage_on is not None and queue_options.get("circuit_breaker") in (None, False):
            raise invalid_field("outage_on", self._outage_on, f"none without a circuit breaker: {remedy}")

    def check_call(self, task: str, args: Sequence[object], kwargs: Mapping[str, object]) -> None:
        # Binding is slow, and most calls of a task have one shape.
        shape = (len(args), *kwargs)
        if shape == self._last_valid_call:
            return
        try:
            self._accepted.bind(*self._supplied, *args, **kwargs)
        except TypeError as error:
            raise TypeError(f"{task}: {error}") from None
        self._last_valid_call = shape

    def retries(self, error: BaseException) -> bool:
        is_wanted = isinstance(chosen_outcome(error), RetryAfterError) or _matches(error, self._retry_on)
        return (is_wanted or isinstance(error, CodecError)) and not self.forbids_retry(error)

    def forbids_retry(self, error: BaseException, *, ignoring: BaseException | None = None) -> bool:
        if isinstance(chosen_outcome(error), TerminalError):
            return True
        return not isinstance(error, RetryAfterError | CodecError) and _matches(error, self._no_retry_on, ignoring)

    def is_outage(self, error: BaseException | None) -> bool | None:
        """Returns None if the task leaves that to the server. A failure without an exception is no outage."""
        return None if self._outage_on is None else error is not None and _matches(error, self._outage_on)

    def output(self, result: object, coder: Coder) -> object:
        """A result that cannot be stored fails the job for good, because a retry would only repeat the task's effects."""
        if result is None and not self.types.has_result_type:
            return None
        try:
            output = self.types.dump_result(result)
        except Exception as error:  # noqa: BLE001 - a model's own serializer can raise anything
            raise TerminalError(f"the task ran, but {error}") from None
        output = coder.encode("the result", output)
        if (size := len(encode(output))) > _OUTPUT_BYTES_MAX:
            raise TerminalError(f"the task ran, but its result has {size} bytes, limit {_OUTPUT_BYTES_MAX}")
        return output


def _has_exact_signature(function: object) -> bool:
    """A proxy, or a wrapper that sets `__signature__`, can show parameters that it supplies itself."""
    plain = function.__func__ if type(function) is MethodType else function
    return type(plain) is FunctionType and not hasattr(plain, "__signature__")


def _exception_types(field: str, value: object) -> tuple[type[BaseException], ...]:
    types = tuple(value) if isinstance(value, list | tuple | set) else (value,)
    if not all(isinstance(each, type) and issubclass(each, BaseException) for each in types):
        raise invalid_field(field, value, "an exception class, or a tuple of them")
    # A timeout is an ordinary failure, although `except Exception` does not catch it.
    return (*types, TaskTimeout) if Exception in types else types


def _matches(
    error: BaseException, types: tuple[type[BaseException], ...], ignoring: BaseException | None = None
) -> bool:
    members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    return isinstance(error, types) or any(_matches(each, types, ignoring) for each in members if each is not ignoring)


DEFAULT_RULES = TaskRules(lambda: None)
BATCH_RULES = TaskRules(lambda: None, is_batch=True)
