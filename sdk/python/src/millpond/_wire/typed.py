"""Converts a task's arguments and result between JSON and their annotated types, with Pydantic.

Only the function's annotations choose a type. A payload holds plain JSON, and names none.
"""

import functools
import inspect
import re
import sys
import typing
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from types import NoneType, SimpleNamespace
from typing import Any

from .._errors import InvalidReportError, MillpondError, hides_values, invalid_field
from .._warnings import warn_once
from .dumped import differences, with_sorted_sets, with_utc_times, without_defaults, without_unset_nulls
from .json import copy_json, copy_report, encode

_PYDANTIC_MIN = (2, 11)
_RESULT = "return"
_PLAIN = (Any, int, str, float, bool, "Any", "int", "str", "float", "bool")
_HANDLE = re.compile(r"\b(JobHandle|JobBatch|TaskResult)\[|\[millpond\._operation\.Effect\b")


def require_pydantic(field: str = "typed", usage: str = "typed=True") -> None:
    with suppress(ImportError):
        import pydantic

        if tuple(map(int, str(pydantic.VERSION).split(".")[:2])) >= _PYDANTIC_MIN:
            return
    raise MillpondError("invalid_field", f"{usage} needs Pydantic: pip install 'pydantic>=2.11'", field=field)


def signature_of(function: Callable[..., object], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Allows an annotation to name a class that is defined later, or imported only for type checkers."""
    if sys.version_info >= (3, 14):
        from annotationlib import Format

        return inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF)
    return inspect.signature(function, follow_wrapped=follow_wrapped)


class Types:
    """The conversions of one function. Unless it is `typed`, and where it has no annotation, values must be JSON."""

    _signals: Mapping[str, object] | None = None
    _is_portable = False
    _is_typed = False
    _names: Mapping[str, str] = {}

    def __init__(
        self,
        function: Callable[..., object],
        typed: bool,
        skipped: int,
        normalize: Callable[[object], object],
        signals: Mapping[str, object] | None = None,
        is_portable: bool = False,
    ) -> None:
        """`skipped` counts the leading parameters that the caller does not pass. `normalize` prepares untyped values.

        `is_portable` writes JSON for a reader in another language.
        """
        if not isinstance(typed, bool):
            raise invalid_field("typed", typed, "True or False")
        if typed:
            require_pydantic()
        signature = signature_of(function)
        parameters = list(signature.parameters.values())[skipped:]
        self._signature = signature.replace(parameters=parameters)
        self._positional = [each.name for each in parameters if each.kind <= each.POSITIONAL_OR_KEYWORD]
        self._keywords = {
            each.name for each in parameters if each.kind in (each.POSITIONAL_OR_KEYWORD, each.KEYWORD_ONLY)
        }
        self._args = next((each.name for each in parameters if each.kind == each.VAR_POSITIONAL), "args")
        self._kwargs = next((each.name for each in parameters if each.kind == each.VAR_KEYWORD), "")
        self._nullable = {each.name for each in parameters if each.default is None}
        annotations = {each.name: each.annotation for each in parameters} | {_RESULT: signature.return_annotation}
        self._annotations = {name: each for name, each in annotations.items() if typed and each is not signature.empty}
        self.has_result_type = _RESULT in self._annotations
        self._globals = getattr(inspect.unwrap(function), "__globals__", {})
        self._adapters: dict[str, Any] = {}
        self._normalize = normalize
        self._is_portable = is_portable
        self._is_typed = typed
        if signals is not None:
            self._signals = _checked_signals(signals)

    @property
    def serves_handles(self) -> bool:
        """Whether the handle of a job needs these conversions."""
        return self.has_result_type or self._signals is not None

    @property
    def parameters(self) -> Iterable[inspect.Parameter]:
        """Those that a job's arguments fill."""
        return self._signature.parameters.values()

    def is_plain(self, parameter: str) -> bool:
        """Returns whether parsing an argument always gives the same value."""
        return self._annotations.get(parameter, Any) in _PLAIN

    def name_of(self, parameter: str) -> str:
        """Returns a description of a parameter's type that is the same in every process."""
        self._adapter(parameter)
        return self._names.get(parameter, "")

    def writes_as(self, parameter: str, parsed: object, value: object) -> bool:
        """Returns whether parsing has left a JSON value as it was."""
        adapter = self._adapter(parameter)
        # A model's own serializer can raise anything.
        with suppress(Exception):
            return not adapter or adapter.dump_python(parsed, mode="json", warnings=False) == value
        return False

    def signal_type(self, name: str, stated: object = None) -> object:
        if self._signals is not None and name not in self._signals:
            raise invalid_field("name", name, f"one of the task's signals: {', '.join(self._signals) or 'it has none'}")
        return self._signals[name] if self._signals and stated is None else stated

    def dump_signal(self, name: str, data: object) -> object:
        """Checks a signal against its declaration. JSON is sent as it is, so that no validator changes it twice."""
        if (hint := self.signal_type(name)) is None:
            return data
        try:
            plain = copy_json("data", data)
        except MillpondError:
            return _returning(hint, self._is_portable)._dump(_RESULT, "data", data)
        load_as("data", hint)(plain)
        return plain

    def payload(self, task: str, args: Sequence[object], kwargs: Mapping[str, object]) -> dict[str, Any]:
        # Otherwise a bad annotation would fail the job after it has run.
        self._adapter(_RESULT)
        if args and self._annotations and not self._is_portable:
            self._check_positions(task, args, kwargs)
        args, kwargs = self._convert_all(self._dump, task, args, kwargs)
        return {"task": task, "args": args, "kwargs": kwargs}

    def arguments(
        self, task: str, args: list[Any], kwargs: dict[str, Any], load: Callable[[str, str, object], object]
    ) -> tuple[list[Any], dict[str, Any]]:
        return self._convert_all(load, task, args, kwargs) if self._annotations else (args, kwargs)

    def bind(self, args: Sequence[object], kwargs: Mapping[str, object]) -> inspect.BoundArguments:
        return self._signature.bind(*args, **kwargs)

    def dump_result(self, value: object) -> object:
        return self._dump(_RESULT, "its result", value)

    def copy_report(self, field: str, value: object, bytes_max: int, *, may_be_none: bool = True) -> object:
        """Copies a chunk or progress. That of a typed task can contain models, and what else Pydantic writes as JSON."""
        try:
            return copy_report(field, value, bytes_max, may_be_none=may_be_none)
        except InvalidReportError as refusal:
            if not self._is_typed:
                raise
            try:
                dumped = _any_adapter().dump_python(value, mode="json", by_alias=self._is_portable or None)
            except Exception:  # noqa: BLE001 - a model's own serializer can raise anything
                raise refusal from None
        if self._is_portable:
            dumped = without_unset_nulls(value, with_utc_times(value, dumped))
        return copy_report(field, dumped, bytes_max, may_be_none=may_be_none)

    def load_result(self, value: object) -> Any:
        return self.load(_RESULT, "result", value)

    def _check_positions(self, task: str, args: Sequence[object], kwargs: Mapping[str, object]) -> None:
        """If a decorator supplies an argument, the position of another does not tell its annotation."""
        try:
            self.bind(args, kwargs)
        except TypeError as error:
            raise TypeError(f"{task}: {error}; if a decorator supplies it, pass the others by keyword") from None

    def _convert_all(
        self,
        convert: Callable[[str, str, object], object],
        task: str,
        args: Sequence[object],
        kwargs: Mapping[str, object],
    ) -> tuple[list[Any], dict[str, Any]]:
        try:
            named = [convert(name, name, value) for name, value in zip(self._positional, args, strict=False)]
            rest = [convert(self._args, f"{self._args}[{at}]", value) for at, value in enumerate(args[len(named) :])]
            return named + rest, {
                name: convert(name if name in self._keywords else self._kwargs, name, value)
                for name, value in kwargs.items()
            }
        except MillpondError as error:
            error.message = f"{task}: the argument {error}"
            raise error.with_traceback(None) from None

    def _dump(self, parameter: str, field: str, value: object) -> object:
        if not (adapter := self._adapter(parameter)):
            return copy_json(field, self._normalize(value), repair=parameter == _RESULT)
        with _naming(field, value):
            value = adapter.validate_python(value, by_name=True)
            try:
                dumped = self._restorable(parameter, field, value, by_alias=self._is_portable or None)
            except (ValueError, MillpondError):
                dumped = self._restorable(parameter, field, value, by_alias=False)
                warn_once(
                    f"a {type(value).__name__} is written with its field names, because it cannot load its own aliases; "
                    "use alias instead of serialization_alias"
                )
        return dumped if parameter == _RESULT else self._in_stable_order(parameter, value, dumped)

    def _in_stable_order(self, parameter: str, value: object, dumped: object) -> object:
        """Sorts its sets, unless a custom serializer or an alias gives their positions a meaning."""
        if (ordered := with_sorted_sets(value, dumped)) == dumped:
            return dumped
        # A model's own validator can raise anything.
        with suppress(Exception):
            restored = self._adapter(parameter).validate_json(encode(ordered), by_name=True)
            if not any(differences(parameter, value, restored)):
                return ordered
        return dumped

    def _restorable(self, parameter: str, field: str, value: object, *, by_alias: bool | None) -> object:
        """Returns JSON from which the annotation restores the value. A `by_alias` of None follows each model."""
        adapter = self._adapter(parameter)
        whole = copy_json(field, adapter.dump_python(value, mode="json", round_trip=True, by_alias=by_alias))
        if self._is_portable:
            sparse = without_unset_nulls(value, whole)
        else:
            sparse = whole if parameter == _RESULT else without_defaults(value, whole)
        if sparse != whole:
            # A union can need a default to tell its members apart.
            with suppress(ValueError):
                if not any(differences(field, value, adapter.validate_json(encode(sparse), by_name=True))):
                    return without_unset_nulls(value, with_utc_times(value, whole)) if self._is_portable else sparse
        # A SecretStr would arrive as asterisks, and a datetime in a `dict[str, Any]` as a string.
        for path, part in differences(field, value, adapter.validate_json(encode(whole), by_name=True)):
            raise invalid_field(path, type(part), "a value that its annotation restores from JSON")
        return with_utc_times(value, whole) if self._is_portable else whole

    def load(self, parameter: str, field: str, value: object) -> object:
        if not (adapter := self._adapter(parameter)):
            return value
        with _naming(field, value):
            return adapter.validate_json(encode(value), by_name=True)

    def _adapter(self, parameter: str) -> Any:
        """Resolves an annotation on first use, because it can name a class that is defined after the function."""
        if parameter in self._annotations and parameter not in self._adapters:
            self._adapters[parameter] = self._create_adapter(parameter)
        return self._adapters.get(parameter)

    def _create_adapter(self, parameter: str) -> Any:
        from pydantic import PydanticUserError, TypeAdapter

        annotation = self._annotations[parameter]
        try:
            holder = SimpleNamespace(__annotations__={parameter: annotation})
            hint = typing.get_type_hints(holder, self._globals, include_extras=True)[parameter]
            if hint in (Any, object, NoneType, typing.NoReturn, typing.Never):
                return None
            adapter: TypeAdapter[Any] = TypeAdapter(hint | None if parameter in self._nullable else hint)
            adapter.rebuild()
            self._names = {**self._names, parameter: re.sub(" at 0x[0-9a-f]+", "", repr(hint))}
        except (NameError, PydanticUserError) as error:
            reason = str(error).splitlines()[0].partition(". ")[0]
            message = f"{parameter} has the annotation {annotation!r}, which typed=True cannot use: {reason}"
            raise MillpondError("invalid_field", message, field=parameter) from None
        return adapter


_UNTYPED = Types(lambda: None, False, 0, lambda value: value)


@functools.cache
def _any_adapter() -> Any:
    from pydantic import TypeAdapter

    # By default, NaN would become null instead of an error.
    return TypeAdapter(Any, config={"ser_json_inf_nan": "constants"})


def result_types(function: Callable[..., object], typed: bool, stated: object = None) -> Types:
    """Returns the conversions of a step's result. A bad `stated` type fails here, before the function has run."""
    if not callable(function):
        raise invalid_field("function", function, "a function, followed by its arguments")
    if stated is not None:
        require_pydantic("result_type", "result_type")
        return _returning(stated)
    while isinstance(function, functools.partial):
        function = function.func
    # Since Python 3.14, reading the annotations evaluates them all.
    with suppress(NameError):
        if not typed or _RESULT not in getattr(inspect.unwrap(function), "__annotations__", ()):
            return _UNTYPED
    # The task may ignore a result whose annotation Pydantic cannot use, such as an HTTP response.
    with suppress(MillpondError):
        if (types := _annotated_result(function, False))._adapter(_RESULT):
            return types
    return _UNTYPED


def _annotated_result(function: Callable[..., object], is_portable: bool) -> Types:
    types = Types(function, True, 0, lambda value: value, None, is_portable)
    # Steps store the handles that a send returns in their own way.
    if _HANDLE.search(str(types._annotations.get(_RESULT))):
        return _UNTYPED
    types._adapter(_RESULT)
    return types


def _returning(hint: object, is_portable: bool = False) -> Types:
    def function() -> None: ...

    function.__annotations__ = {_RESULT: hint}
    return _annotated_result(function, is_portable)


def _checked_signals(signals: object) -> dict[str, object]:
    if not isinstance(signals, Mapping) or not all(isinstance(name, str) for name in signals):
        raise invalid_field("signals", signals, "a dict from each name to a type or None")
    if any(hint is not None for hint in signals.values()):
        require_pydantic("signals", "a signal's type")
    return dict(signals)


def load_as(field: str, hint: Any) -> Callable[[object], object]:
    """Returns a conversion from JSON to this type, if there is one."""
    if hint is None:
        return lambda value: value
    require_pydantic("type", "type")
    from pydantic import TypeAdapter

    adapter = TypeAdapter(hint)

    def load(value: object) -> object:
        with _naming(field, value):
            return adapter.validate_json(encode(value), by_name=True)

    return load


@contextmanager
def _naming(field: str, value: object) -> Iterator[None]:
    from pydantic import ValidationError

    try:
        yield
    except ValidationError as error:
        first = error.errors()[0]
        if hides_values():
            # Pydantic's message can quote the input too.
            problem = f"{first['loc'][-1]} is missing" if first["type"] == "missing" else first["type"]
            raise invalid_field(field, value, f"its annotated type: {problem}") from None
        path = ".".join([field, *map(str, first["loc"])])
        if first["type"] == "missing":
            raise MillpondError("invalid_field", f"{path} is missing", field=path) from None
        raise invalid_field(path, first["input"], f"its annotated type: {first['msg']}") from None
    except ValueError as error:
        reason = type(error).__name__ if hides_values() else error
        raise invalid_field(field, value, f"a value that can be written as JSON: {reason}") from None
