"""Converts a task's arguments and result between JSON and their annotated types, with Pydantic.

Only the function's annotations choose a type. A payload holds plain JSON, and names none.
"""

import dataclasses
import functools
import inspect
import re
import typing
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import datetime
from enum import Enum
from types import NoneType, SimpleNamespace
from typing import Any

from .._errors import MillpondError, invalid_field
from .json import copy_json, encode

_PYDANTIC_MIN = (2, 11)
_RESULT = "return"
_PLAIN = (Any, int, str, float, bool, "Any", "int", "str", "float", "bool")
_HANDLE = re.compile(r"\b(JobHandle|JobBatch|TaskResult)\[")


def require_pydantic(field: str = "typed", usage: str = "typed=True") -> None:
    with suppress(ImportError):
        import pydantic

        if tuple(map(int, str(pydantic.VERSION).split(".")[:2])) >= _PYDANTIC_MIN:
            return
    raise MillpondError("invalid_field", f"{usage} needs Pydantic: pip install 'pydantic>=2.11'", field=field)


class Types:
    """The conversions of one function. Unless it is `typed`, and where it has no annotation, values must be JSON."""

    _signals: Mapping[str, object] | None = None

    def __init__(
        self,
        function: Callable[..., object],
        typed: bool,
        skipped: int,
        normalize: Callable[[object], object],
        signals: Mapping[str, object] | None = None,
    ) -> None:
        """`skipped` counts the leading parameters that the caller does not pass. `normalize` prepares untyped values."""
        if not isinstance(typed, bool):
            raise invalid_field("typed", typed, "True or False")
        if typed:
            require_pydantic()
        signature = inspect.signature(function)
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
        if signals is not None:
            self._signals = _checked_signals(signals)

    @property
    def serves_handles(self) -> bool:
        """Whether the handle of a job needs these conversions."""
        return self.has_result_type or self._signals is not None

    def is_plain(self, parameter: str) -> bool:
        """Returns whether parsing an argument always gives the same value."""
        return self._annotations.get(parameter, Any) in _PLAIN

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
            return _returning(hint)._dump(_RESULT, "data", data)
        load_as("data", hint)(plain)
        return plain

    def payload(self, task: str, args: Sequence[object], kwargs: Mapping[str, object]) -> dict[str, Any]:
        # Otherwise a bad annotation would fail the job after it has run.
        self._adapter(_RESULT)
        if args and self._annotations:
            self._check_positions(task, args, kwargs)
        args, kwargs = self._convert_all(self._dump, task, args, kwargs)
        return {"task": task, "args": args, "kwargs": kwargs}

    def arguments(
        self, task: str, args: list[Any], kwargs: dict[str, Any], load: Callable[[str, str, object], object]
    ) -> tuple[list[Any], dict[str, Any]]:
        return self._convert_all(load, task, args, kwargs) if self._annotations else (args, kwargs)

    def dump_result(self, value: object) -> object:
        return self._dump(_RESULT, "its result", value)

    def load_result(self, value: object) -> Any:
        return self.load(_RESULT, "result", value)

    def _check_positions(self, task: str, args: Sequence[object], kwargs: Mapping[str, object]) -> None:
        """If a decorator supplies an argument, the position of another does not tell its annotation."""
        try:
            self._signature.bind(*args, **kwargs)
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
            whole = copy_json(field, adapter.dump_python(value, mode="json", round_trip=True, by_alias=False))
            if parameter != _RESULT and (sparse := _without_defaults(value, whole)) != whole:
                # A union can need a default to tell its members apart.
                with suppress(ValueError):
                    if not any(_differences(field, value, adapter.validate_json(encode(sparse), by_name=True))):
                        return sparse
            # A SecretStr would arrive as asterisks, and a datetime in a `dict[str, Any]` as a string.
            for path, part in _differences(field, value, adapter.validate_json(encode(whole), by_name=True)):
                raise invalid_field(path, type(part), "a value that its annotation restores from JSON")
        return whole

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
        except (NameError, PydanticUserError) as error:
            reason = str(error).splitlines()[0].partition(". ")[0]
            message = f"{parameter} has the annotation {annotation!r}, which typed=True cannot use: {reason}"
            raise MillpondError("invalid_field", message, field=parameter) from None
        return adapter


_UNTYPED = Types(lambda: None, False, 0, lambda value: value)


def result_types(function: Callable[..., object], typed: bool, stated: object = None) -> Types:
    """Returns the conversions of a step's result. A bad annotation fails here, before the function has run."""
    if not callable(function):
        raise invalid_field("function", function, "a function, followed by its arguments")
    if stated is not None:
        require_pydantic("result_type", "result_type")
        return _returning(stated)
    while isinstance(function, functools.partial):
        function = function.func
    if not typed or _RESULT not in getattr(inspect.unwrap(function), "__annotations__", ()):
        return _UNTYPED
    types = Types(function, True, 0, lambda value: value)
    # Steps store the handles that a send returns in their own way.
    if _HANDLE.search(str(types._annotations.get(_RESULT))):
        return _UNTYPED
    types._adapter(_RESULT)
    return types


def _returning(hint: object) -> Types:
    def function() -> None: ...

    function.__annotations__ = {_RESULT: hint}
    return result_types(function, True)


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
        path = ".".join([field, *map(str, first["loc"])])
        if first["type"] == "missing":
            raise MillpondError("invalid_field", f"{path} is missing", field=path) from None
        raise invalid_field(path, first["input"], f"its annotated type: {first['msg']}") from None
    except ValueError as error:
        raise invalid_field(field, value, f"a value that can be written as JSON: {error}") from None


def _without_defaults(value: Any, dumped: object) -> object:
    """Leaves out unset fields, so that a partial update stays partial. A factory could later return another value."""
    if isinstance(dumped, dict) and (fields := getattr(type(value), "model_fields", None)):
        constant = {name for name, field in fields.items() if field.default_factory in (None, list, dict, set)}
        unset = constant - value.model_fields_set
        return {
            name: _without_defaults(vars(value).get(name), item) for name, item in dumped.items() if name not in unset
        }
    if isinstance(dumped, dict) and isinstance(value, dict) and len(dumped) == len(value):
        return dict(zip(dumped, map(_without_defaults, value.values(), dumped.values()), strict=True))
    if isinstance(dumped, list) and isinstance(value, list | tuple) and len(dumped) == len(value):
        return list(map(_without_defaults, value, dumped))
    return dumped


def _field_names(value: Any) -> list[str] | None:
    if dataclasses.is_dataclass(type(value)):
        return [each.name for each in dataclasses.fields(value) if each.init]
    return [*type(value).model_fields, *(value.model_extra or ())] if hasattr(type(value), "model_fields") else None


def _differences(path: str, sent: object, arriving: object) -> Iterator[tuple[str, object]]:
    """Yields the parts that would change. A tuple may arrive as a list, and a subclass as its base."""
    if (names := _field_names(arriving)) is not None and isinstance(sent, type(arriving)):
        for name in names:
            yield from _differences(f"{path}.{name}", getattr(sent, name, None), getattr(arriving, name))
    elif isinstance(sent, dict) and isinstance(arriving, dict) and sent.keys() == arriving.keys():
        for key in sent:
            yield from _differences(f"{path}.{key}", sent[key], arriving[key])
    elif isinstance(sent, list | tuple) and isinstance(arriving, list | tuple) and len(sent) == len(arriving):
        for index, item in enumerate(sent):
            yield from _differences(f"{path}.{index}", item, arriving[index])
    elif not _is_same(sent, arriving):
        yield path, sent


def _is_same(sent: object, arriving: object) -> bool:
    """A time zone may arrive as its offset, and an enum as its value, which `use_enum_values` asks for."""
    if isinstance(sent, Enum):
        return arriving in (sent, sent.value)
    if isinstance(sent, datetime) and isinstance(arriving, datetime):
        return sent.isoformat() == arriving.isoformat()
    return sent == arriving or (type(sent) is type(arriving) and type(sent).__eq__ is object.__eq__)
